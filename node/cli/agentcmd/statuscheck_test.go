package agentcmd

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
)

// A voter that has just started needs a second or two to learn of the leader, which is no outage. The
// check waits only for that, and only briefly.
func TestCheckWaitsForALeader(t *testing.T) {
	for name, tc := range map[string]struct {
		answering   int
		leaderAfter time.Duration
		want        string
		within      time.Duration
	}{
		"after a restart": {3, 2 * time.Second, fleet.HealthOK, leaderWait},
		"no leader":       {3, time.Hour, fleet.HealthCritical, checkTimeout / 2},
		"no quorum":       {1, time.Hour, fleet.HealthCritical, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			read := func() *fleet.Health { return new(fleet.HealthOf(3, tc.answering, time.Since(start) >= tc.leaderAfter)) }

			got := settledHealth(t.Context(), read).Status

			if took := time.Since(start); got != tc.want || took > tc.within {
				t.Errorf("%s: got %s after %s, want %s within %s", name, got, took, tc.want, tc.within)
			}
		})
	}
}
