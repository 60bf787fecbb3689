package services

import (
	"context"
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/resource/converge"
)

// A canary is watched for longer, but no watch makes a step exceed its timeout.
func TestDefaultSettle(t *testing.T) {
	tests := []struct {
		canary        bool
		timeout, want time.Duration
	}{
		{canary: true, timeout: time.Hour, want: time.Minute},
		{canary: false, timeout: time.Hour, want: 10 * time.Second},
		{canary: true, timeout: 30 * time.Second, want: 10 * time.Second},
		{canary: true, timeout: 8 * time.Second, want: 3 * time.Second},
	}
	for _, test := range tests {
		ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
		got := defaultSettle(ctx, &converge.Step{Task: &runcmd.Task{Canary: test.canary}})
		cancel()

		if got != test.want {
			t.Errorf("canary %t, timeout %s: got a watch of %s, want %s", test.canary, test.timeout, got, test.want)
		}
	}
}
