package statewriter

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func (l *leader) wantLevel(want uint32) {
	l.t.Helper()
	if got := l.cfg.FSM.Store().Features(); got != want {
		l.t.Errorf("the fleet is at level %d, want %d", got, want)
	}
}

// A member halts at an entry that it cannot read, so the leader raises the level only if every member
// confirms that it supports it.
func TestRaisingTheLevel(t *testing.T) {
	t.Parallel()
	const old = entry.MaxLevel - 1

	for name, tc := range map[string]struct {
		prepare func(l *leader)
		problem string
	}{
		"if all support it": {func(l *leader) { l.addVoters() }, ""},
		"not with an older voter": {func(l *leader) {
			ctl2, _ := l.addVoters()
			ctl2.supports(old)
		}, "not supported by the release on voter ctl2"},
		"not with an offline voter": {func(l *leader) {
			_, ctl3 := l.addVoters()
			ctl3.disconnect()
		}, "no response from voter ctl3"},
		"not with an older eligible host": {func(l *leader) { l.addMember("ctl2").supports(old) }, "on voter ctl2"},
		"not with an older leader":        {func(l *leader) { l.supports(old) }, "on voter ctl1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeaderAt(t, old)
				tc.prepare(l)

				err := l.requireLevel(t.Context(), entry.MaxLevel)

				// The leader's periodic attempt gets no further than the request's.
				testcheck.NoError(t, l.tryRaise(t.Context()))
				if tc.problem == "" {
					testcheck.NoError(t, err)
					l.wantLevel(entry.MaxLevel)
				} else {
					testcheck.Error(t, err, fleet.Conflict, tc.problem)
					l.wantLevel(old)
				}
			})
		})
	}
}

// setLevelBelowMinimum gives members the state that a release before entry.MinRelease left behind.
func setLevelBelowMinimum(members ...*member) {
	for _, m := range members {
		txn := m.cfg.FSM.Store().Write()
		txn.SetFeatures(entry.MinLevel-1, 1)
		txn.Commit()
	}
}

func TestOldFleetRisesBeforeItsFirstChange(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		prepare func(ctl2 *member)
		want    uint32
	}{
		"to the highest level":               {func(*member) {}, entry.MaxLevel},
		"no higher than the oldest supports": {func(ctl2 *member) { ctl2.supports(entry.MinLevel) }, entry.MinLevel},
		"only to the minimum with a voter off, which may run the previous release": {func(ctl2 *member) { ctl2.disconnect() }, entry.MinLevel},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLeader(t)
				ctl2, ctl3 := l.addVoters()
				setLevelBelowMinimum(l.member, ctl2, ctl3)
				tc.prepare(ctl2)

				l.mustSend(saveTarget("web"))

				l.wantLevel(tc.want)
			})
		})
	}
}

func TestOldVoterStopsAllWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const problem = "voter ctl3 runs a release before " + entry.MinRelease
		l := newLeader(t)
		ctl2, ctl3 := l.addVoters()
		setLevelBelowMinimum(l.member, ctl2, ctl3)
		ctl3.supports(entry.MinLevel - 1)
		applied := l.cfg.FSM.Applied()

		testcheck.Error(t, l.sendTo(ctl2, l.sign(saveTarget("web"))), fleet.Conflict, problem)

		_, err := l.Propose(t.Context(), &entry.Retire{Stamp: time.Now().UnixNano()})
		testcheck.Error(t, err, fleet.Conflict, problem)

		_, err = ctl2.Read(t.Context(), false)
		testcheck.Error(t, err, fleet.Unavailable, problem)

		if got := l.cfg.FSM.Applied(); got != applied {
			t.Errorf("the log grew from entry %d to %d", applied, got)
		}
	})
}

// The voters that did not answer would halt, and take the quorum with them.
func TestMinorityDoesNotRaiseAnOldFleet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(t)
		ctl2, ctl3 := l.addVoters()
		setLevelBelowMinimum(l.member, ctl2, ctl3)
		ctl2.disconnect()
		ctl3.disconnect()

		testcheck.Error(t, l.RequireMinLevel(t.Context()), fleet.Conflict, "no response from voter ctl2, ctl3")
	})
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
