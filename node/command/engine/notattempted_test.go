package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestHostThatWasNotAttemptedIsNotOffline(t *testing.T) {
	w := newWorld(t)
	w.put("ada", task{})
	w.tick(time.Hour)
	w.report(fleet.Success, "bcv")

	c := w.command()
	missed, _ := state.TargetIndex(c, nodeID("a"))
	w.wait(7 * time.Minute)
	w.must(&entry.Expire{Stamp: w.stamp(), Command: c.ID, Attempt: 1, NotAttempted: []uint32{missed}})
	w.tick(0)

	w.want("TimedOut: t1[abcv] TimedOut", "fleet was busy")
	w.wantHosts(fleet.HostCounts{Succeeded: 3, NotStarted: 1})
	if got := PatchOutcome(w.view().Invocation(c.ID, missed)); got != fleet.PatchNotStarted {
		t.Errorf("a patch report shows the host as %s, want %s", got, fleet.PatchNotStarted)
	}
}
