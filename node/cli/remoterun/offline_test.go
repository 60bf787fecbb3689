package remoterun

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/raftfsm/entry"
)

func TestWaitEndsOnlyForHostsThatAreOfflineAtTheDeadline(t *testing.T) {
	sent := time.Unix(1_800_000_000, 0)
	for _, tc := range []struct {
		name     string
		deadline time.Duration
		checked  time.Duration
		wantEnd  bool
	}{
		{name: "offline after the deadline", deadline: time.Minute, checked: 61 * time.Second, wantEnd: true},
		{name: "offline only before it", deadline: time.Minute, checked: 55 * time.Second},
		{name: "the deadline was extended", deadline: 95 * time.Second, checked: 61 * time.Second},
	} {
		givenUp := sent.Add(tc.deadline + entry.Skew)
		counts := fleet.CommandEvent{TargetCount: 1, GivenUp: fleet.InstantOf(givenUp.UnixNano())}
		v := &viewer{a: &Answers{Answers: &run.Answers{Counts: counts}}, offlineCount: 1, offlineAt: sent.Add(tc.checked)}
		if got := v.onlyUnreachableLeft(); got != tc.wantEnd {
			t.Errorf("%s: the wait ends: %t, want %t", tc.name, got, tc.wantEnd)
		}
	}
}
