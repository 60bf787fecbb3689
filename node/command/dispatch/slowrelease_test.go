package dispatch

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReleaseOverdue(t *testing.T) {
	routed := relayedTarget{via: "relay"}
	started := relayedTarget{via: "relay", commandRunning: true}
	for _, tc := range []struct {
		name           string
		target         relayedTarget
		waited, others time.Duration
		want           bool
	}{
		{"the others were fast", routed, relayedRetry, 100 * time.Millisecond, true},
		{"the others were slow too", routed, relayedRetry, relayedRetry, false},
		{"the route is lost", relayedTarget{}, relayedRetry, relayedRetry, true},
		{"the wait is limited", routed, maxReleaseWait, maxReleaseWait, true},
		{"the log is slow", started, relayedRetry, 0, false},
		{"the start never reached the log", started, maxReleaseWait, 0, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			fan := &fanout{items: map[uint32]*relayedTarget{0: &tc.target}, startDelay: tc.others}
			fan.noteRelease(0)
			time.Sleep(tc.waited)
			if got := fan.releaseOverdue(0); got != tc.want {
				t.Errorf("%s: overdue is %t", tc.name, got)
			}
		})
	}
}
