package statewriter

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

func (l *leader) wantLevel(want uint32) {
	l.t.Helper()
	if got := l.cfg.FSM.Store().Features(); got != want {
		l.t.Errorf("the fleet is at level %d, want %d", got, want)
	}
}

// The fleet is one level too low for an atomic change. A member halts at an entry that it cannot read, so
// the leader raises the level only if every member confirms that it supports it.
func TestRaisingTheLevel(t *testing.T) {
	t.Parallel()
	const old, needed = entry.Level7 - 1, entry.Level7

	for name, tc := range map[string]struct {
		prepare func(l *leader)
		level   uint32
		problem string
	}{
		"to the highest that all support": {func(l *leader) { l.addVoters() }, entry.MaxLevel, ""},
		"no higher than the oldest supports": {func(l *leader) {
			ctl2, _ := l.addVoters()
			ctl2.supports(needed)
		}, needed, ""},
		"not with an older voter": {func(l *leader) {
			ctl2, _ := l.addVoters()
			ctl2.supports(old)
		}, old, "not supported by the release on voter ctl2"},
		"not with an offline voter": {func(l *leader) {
			_, ctl3 := l.addVoters()
			ctl3.disconnect()
		}, old, "no response from voter ctl3"},
		"not with an older eligible host": {func(l *leader) { l.addMember("ctl2").supports(old) }, old, "on voter ctl2"},
		"not with an older leader":        {func(l *leader) { l.supports(old) }, old, "on voter ctl1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeaderAt(t, old)
				tc.prepare(l)

				err := l.sendChange(l.sign(harmless("ada")))

				// The leader's periodic attempt gets no further than the request's.
				testcheck.NoError(t, l.tryRaise(t.Context()))
				l.wantLevel(tc.level)
				if tc.problem == "" {
					testcheck.NoError(t, err)
				} else {
					testcheck.Error(t, err, fleet.Conflict, tc.problem)
				}
			})
		})
	}
}

// After the last voter is upgraded, the leader raises the level without a request. Until then, requests
// share one failed attempt for a moment, because each attempt calls every member.
func TestLevelFollowsAnUpgrade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLeaderAt(t, entry.MaxLevel-1)
		ctl2, _ := l.addVoters()
		ctl2.supports(entry.MaxLevel - 1)
		testcheck.Error(t, l.requireLevel(t.Context(), entry.MaxLevel), fleet.Conflict, "ctl2")

		ctl2.supports(entry.MaxLevel)
		testcheck.Error(t, l.requireLevel(t.Context(), entry.MaxLevel), fleet.Conflict, "ctl2")
		time.Sleep(raiseRetry)
		if err := l.raising.recentFailure(time.Now()); err != nil {
			t.Errorf("got the cached failure %q after %s, want none", err, raiseRetry)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		l.RaiseFeatures(ctx)
		l.wantLevel(entry.MaxLevel)
	})
}

// A leader from before roles would misread a request with one, and report a bad signature. The voter that
// takes the request therefore names the real cause, and does not forward it.
func TestRequestIsNotForwardedToAnOlderLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLeaderAt(t, entry.Level5-1)
		ctl2, _ := l.addVoters()
		l.supports(entry.Level5 - 1)
		testcheck.NoError(t, l.sendTo(ctl2, l.sign(saveTarget("web"))))
		l.forwarded = func(_ context.Context, _ identity.Peer, req *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
			t.Errorf("the leader got a %s request, want none", req.Operation)
			return &rpc.ForwardResponse{}, nil
		}

		err := l.sendTo(ctl2, l.sign(put("ada", fleet.RoleType, "web", string(encode(fleet.AccessRole{Rules: webTeam})))))

		testcheck.Error(t, err, fleet.Conflict, "not supported by the release on voter ctl1")
	})
}
