package statewriter

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

var (
	errNoTwoClocksAgree = fleet.CodeErrorf(fleet.Unavailable, fleet.WarnClocksDisagree, "no two clocks agree")
	errOwnClockIsOff    = fleet.Errorf(fleet.Unavailable, "this clock is off")
)

// Log timestamps never decrease, so a leader whose clock is in doubt writes nothing. The exception is a
// change of voters while no two clocks agree, because that is the way out.
func TestLeaderWithDoubtfulClock(t *testing.T) {
	t.Parallel()
	withLeader(t, "writes no request, change or entry of its own", func(t *testing.T, l *leader) {
		l.cfg.Clock = func() error { return errNoTwoClocksAgree }

		l.wantRejected(saveTarget("web"), fleet.NoQuorum, "no two clocks agree")

		err := l.wantNoEntry(func() error { return l.sendChange(l.sign(harmless("ada"))) })
		testcheck.Error(t, err, fleet.NoQuorum, "no two clocks agree")

		err = l.wantNoEntry(func() error {
			_, err := l.Propose(t.Context(), &entry.Retire{Stamp: time.Now().UnixNano()})
			return err
		})
		testcheck.Error(t, err, fleet.Unavailable, "no two clocks agree")
	})

	withLeader(t, "changes voters only if no other voter has a better clock", func(t *testing.T, l *leader) {
		next := &entry.Trust{Stamp: time.Now().UnixNano(), Trust: l.signTrust(trustOf(2, "ctl1"))}

		l.cfg.Clock = func() error { return errOwnClockIsOff }
		_, err := l.propose(t.Context(), next)
		testcheck.Error(t, err, fleet.NotLeader, "this clock is off")

		l.cfg.Clock = func() error { return errNoTwoClocksAgree }
		_, err = l.propose(t.Context(), next)
		testcheck.NoError(t, err)
	})

	withLeader(t, "does not blame the client for an expired request", func(t *testing.T, l *leader) {
		s := l.sign(saveTarget("web"))
		l.cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }

		l.cfg.Clock = func() error { return errNoTwoClocksAgree }
		testcheck.Error(t, l.send(s), fleet.NoQuorum, "no two clocks agree")

		// The request waits for another leader, which this fleet cannot have.
		l.cfg.Clock = func() error { return errOwnClockIsOff }
		testcheck.Error(t, l.send(s), fleet.NoQuorum, "this clock is off")
	})

	// The voter that took the request agrees with the client's clock, so it should make the change.
	withLeader(t, "hands over only for a signed change that keeps the forwarding voter", func(t *testing.T, l *leader) {
		l.addVoters()
		l.cfg.Now = func() time.Time { return time.Now().Add(time.Hour) }
		l.cfg.Clock = func() error { return errNoTwoClocksAgree }
		leaderAfter := func(trust []byte) fleet.NodeID {
			s := l.sign(quorumChange(fleet.ChangeQuorumRequest{Trust: trust}))
			if _, err := l.executeFor(t.Context(), idOf("ctl2"), s.operation, s.body, s.proof); err == nil {
				t.Fatal("the expired request was executed, want an error")
			}
			time.Sleep(time.Second)
			return l.cfg.Quorum.Leader()
		}

		for name, trust := range map[string][]byte{"no trust.json": nil, "only ctl3": l.signTrust(trustOf(3, "ctl3"))} {
			if got := leaderAfter(trust); got != idOf("ctl1") {
				t.Fatalf("%s: the leader is %s, want still ctl1", name, l.cfg.FSM.Store().NodeName(got))
			}
		}
		if got := leaderAfter(l.signTrust(trustOf(3, "ctl2"))); got != idOf("ctl2") {
			t.Errorf("the leader is %s, want ctl2", l.cfg.FSM.Store().NodeName(got))
		}
	})
}
