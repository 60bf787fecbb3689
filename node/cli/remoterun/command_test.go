package remoterun

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
)

func TestProgressText(t *testing.T) {
	a := NewAnswers("c")
	a.Counts = fleet.CommandEvent{TargetCount: 200, CompletedCount: 50, ErrorCount: 2, InProgressCount: 30}
	a.Expected = map[fleet.NodeID]string{"mi-1": "web1", "mi-2": "web2"}
	now := time.Unix(1000, 0)
	if got, want := progressText(a, 10*time.Second, now), "50 of 200 done, 2 failed, 30 running, 10s (5.0/s, about 30s left), waiting for web[1-2]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	a.Counts = fleet.CommandEvent{TargetCount: 3, CompletedCount: 1}
	if got, want := progressText(a, 100*time.Millisecond, now), "1 of 3 done, 0.1s, waiting for web[1-2]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	a.Counts.CompletedCount = 2 // a second host has finished, but its result has not arrived
	if got, want := progressText(a, 100*time.Millisecond, now), "2 of 3 done, 0.1s"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	// Two of the four hosts are offline.
	a.Counts = fleet.CommandEvent{TargetCount: 4, CompletedCount: 1, InProgressCount: 1, GivenUp: fleet.InstantOf(now.Add(140 * time.Second).UnixNano())}
	if got, want := progressText(a, 10*time.Second, now), "1 of 4 done, 1 running, 10s, 2 not reached, giving up in 80s, waiting for web[1-2]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	a.Counts = fleet.CommandEvent{TargetCount: 40, CompletedCount: 12, ErrorCount: 1, InProgressCount: 3, ReleasedCount: 1, StagedCount: 24}
	a.Open = map[fleet.NodeID]fleet.InvocationEvent{
		"a": {Name: "web1", StatusDetails: "InProgress"}, "b": {Name: "web2", StatusDetails: "Released"}, "c": {Name: "web3", StatusDetails: "Staged"},
	}
	if got, want := progressText(a, time.Minute, now), "12 of 40 done, 1 failed, 3 running, 1 starting, 24 queued, 60s (0.2/s, about 2m left), waiting for web[1-2]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	a.Counts = fleet.CommandEvent{TargetCount: 40, CompletedCount: 38, ErrorCount: 3, InProgressCount: 2, TerminatedCount: 20}
	delete(a.Open, "c")
	if got, want := progressText(a, time.Minute, now), "38 of 40 done, 3 failed, 2 running, stopped after too many errors"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
