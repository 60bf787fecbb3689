package statewriter

import (
	"context"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// saveTarget returns a request that any voter can apply, because it names no host.
func saveTarget(name string) request {
	return call("ada", ops.PutTarget.Name, entry.PutTargetV1{Name: name, NodeSet: "web*"})
}

func wantTarget(t *testing.T, store *state.Store, name fleet.TargetName) {
	t.Helper()
	if store.SavedTarget(name) == nil {
		t.Errorf("the state lacks the saved target %s", name)
	}
}

// Mutate takes only what operators sign. The operations of hosts and of the root key have their own entry
// points, and skip the check of an operator's proof.
func TestMutateTakesOnlySignedOperations(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(_ *testing.T, l *leader) {
		for _, operation := range []string{"Unknown", ops.GetSecrets.Name, opEnrol, opChangeAddress, opLeave, opAppoint, opLogin} {
			l.wantRejected(call("ada", operation, struct{}{}), fleet.NotFound, "no signed operation")
		}
	})
}

// Any voter takes a request, and only the leader executes it.
func TestForwarding(t *testing.T) {
	t.Parallel()
	withLeader(t, "with the client's addresses", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		var got [2]string
		l.forwarded = func(ctx context.Context, from identity.Peer, req *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
			got = [2]string{req.Source, req.Claimed}
			return l.Forwarded(ctx, from, req)
		}
		ctx := clientaddr.With(WithSource(t.Context(), "192.0.2.1"), "198.51.100.7")
		s := l.sign(saveTarget("web"))

		_, err := ctl2.Mutate(ctx, s.operation, s.body, s.proof)

		testcheck.NoError(t, err)
		wantTarget(t, l.cfg.FSM.Store(), "web")
		if want := [2]string{"192.0.2.1", "198.51.100.7"}; got != want {
			t.Errorf("the leader got the addresses %q, want %q", got, want)
		}
	})

	// Two voters that take each other for the leader would otherwise pass it back and forth.
	withLeader(t, "only once", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		s := l.sign(saveTarget("web"))

		err := l.wantNoEntry(func() error {
			forwarded := &rpc.ForwardRequest{Operation: s.operation, Body: s.body, Proof: s.proof}
			_, err := ctl2.Forwarded(t.Context(), identity.Peer{Node: idOf("ctl3")}, forwarded)
			return err
		})

		testcheck.Error(t, err, fleet.NotLeader, "ctl2 is not the leader")
	})

	withLeader(t, "to the next leader", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		l.disconnect()

		testcheck.NoError(t, l.sendTo(ctl2, l.sign(saveTarget("web"))))

		store, err := ctl2.Read(t.Context(), false)
		testcheck.NoError(t, err)
		wantTarget(t, store, "web")
	})
}

// The leader fails a forwarded request once. The voter sends it again only if nothing can have been
// committed, and another attempt can help.
func TestWhichFailuresAreRetried(t *testing.T) {
	t.Parallel()
	failure := func(kind fleet.Kind, code string) error { return fleet.CodeErrorf(kind, code, "first answer") }
	write, changeVoters := saveTarget("web"), quorumChange(fleet.ChangeQuorumRequest{})

	withLeader(t, "", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		for _, tc := range []struct {
			name    string
			request request
			first   error
			calls   int
			want    fleet.Kind // of the final error, if there is no second call
		}{
			{name: "no longer the leader", request: write, first: failure(fleet.NotLeader, ""), calls: 2},
			{name: "no quorum", request: write, first: failure(fleet.NoQuorum, ""), calls: 2},
			{name: "unavailable", request: write, first: failure(fleet.Unavailable, ""), calls: 2},
			{"an unknown outcome", write, failure(fleet.Unknown, ""), 1, fleet.Unknown},
			{"a denial", write, failure(fleet.Denied, ""), 1, fleet.Denied},
			{"an unavailable candidate", changeVoters, failure(fleet.Unavailable, ""), 1, fleet.Unavailable},
			{"clocks that disagree", write, failure(fleet.Unavailable, fleet.WarnClocksDisagree), 1, fleet.NoQuorum},

			// It is not the operator who is denied, so the client must try another voter.
			{"this voter was removed", write, failure(fleet.Denied, fleet.CodeNotOfQuorum), 1, fleet.Unavailable},
		} {
			calls := 0
			l.forwarded = func(context.Context, identity.Peer, *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
				calls++
				if calls == 1 {
					return nil, tc.first
				}
				return &rpc.ForwardResponse{}, nil
			}

			err := l.sendTo(ctl2, l.sign(tc.request))

			if calls != tc.calls {
				t.Errorf("%s: the leader got %d calls, want %d", tc.name, calls, tc.calls)
			}
			if tc.calls == 2 && err != nil {
				t.Errorf("%s: got %v, want the success of the second call", tc.name, err)
			}
			if got := fleet.KindOf(err); tc.calls == 1 && got != tc.want {
				t.Errorf("%s: got %v of kind %s, want kind %s", tc.name, err, got, tc.want)
			}
		}
	})
}

// A request does not wait for a leader without end, and its error says why there is none.
func TestGivingUpOnALeader(t *testing.T) {
	t.Parallel()
	neverLeads := func(context.Context, identity.Peer, *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
		return nil, fleet.Errorf(fleet.NotLeader, "not now")
	}

	withLeader(t, "early, if too few voters respond", func(t *testing.T, l *leader) {
		ctl2, ctl3 := l.addVoters()
		l.disconnect()
		ctl3.disconnect()
		start := time.Now()

		err := l.sendTo(ctl2, l.sign(saveTarget("web")))

		testcheck.Error(t, err, fleet.NoQuorum, "1 of 3 voters are reachable from here; no response from ctl1, ctl3")
		if took := time.Since(start); took >= leaderWait {
			t.Errorf("it failed after %s, want less than the %s that an election may take", took, leaderWait)
		}
	})

	withLeader(t, "after the time for an election, if all respond", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		l.forwarded = neverLeads
		start := time.Now()

		err := l.sendTo(ctl2, l.sign(saveTarget("web")))

		testcheck.Error(t, err, fleet.NoQuorum, "have not elected a leader")
		if took := time.Since(start); took < leaderWait {
			t.Errorf("it failed after %s, want at least %s", took, leaderWait)
		}
	})

	// The other voters may still have a quorum.
	withLeader(t, "without claiming a lost quorum, if this voter shuts down", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		l.forwarded = neverLeads
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		time.AfterFunc(time.Second+leaderPoll/2, cancel) // between two attempts
		s := l.sign(saveTarget("web"))

		_, err := ctl2.Mutate(ctx, s.operation, s.body, s.proof)

		testcheck.Error(t, err, fleet.Unavailable, "stopped waiting for a leader")
	})
}

// A read on any voter includes every acknowledged write, or fails. Only a stale read needs no leader.
func TestRead(t *testing.T) {
	t.Parallel()
	withLeader(t, "waits for the log", func(t *testing.T, l *leader) {
		ctl2, _ := l.addVoters()
		raft := l.network.raft
		raft.Isolate(raft.Host(memberIPs[idOf("ctl2")]))
		l.mustSend(saveTarget("web"))

		stale, err := ctl2.Read(t.Context(), true)
		testcheck.NoError(t, err)
		if stale.SavedTarget("web") != nil {
			t.Fatal("the disconnected voter has the write already, want it to lag")
		}

		time.AfterFunc(100*time.Millisecond, raft.HealAll)
		store, err := ctl2.Read(t.Context(), false)
		testcheck.NoError(t, err)
		wantTarget(t, store, "web")
	})

	// The others could have elected a new leader, and committed more.
	withLeader(t, "fails on a leader without a majority", func(t *testing.T, l *leader) {
		ctl2, ctl3 := l.addVoters()
		ctl2.disconnect()
		ctl3.disconnect()

		_, err := l.Read(t.Context(), false)
		testcheck.Error(t, err, fleet.NoQuorum, "no response from ctl2, ctl3")

		_, err = l.Read(t.Context(), true)
		testcheck.NoError(t, err)
	})

	// The leader has not noticed its loss yet, and a new leader might have stored the target.
	withLeader(t, "a rejection is a read too", func(t *testing.T, l *leader) {
		ctl2, ctl3 := l.addVoters()
		ctl2.disconnect()
		ctl3.disconnect()

		err := l.send(l.sign(call("ada", ops.DeleteTarget.Name, entry.DeleteTargetV1{Name: "absent"})))

		testcheck.Error(t, err, fleet.NoQuorum, "no response from ctl2, ctl3")
	})
}
