package engine

import (
	"testing"

	"fleet/node/fleet"
)

// mixedFleet returns a world in which a and b run Windows, and the other hosts Linux.
func mixedFleet(t *testing.T) *world {
	w := newWorld(t)
	w.host("d", "role", "db")
	w.platforms = map[string]string{"a": "Windows", "b": "Windows", "c": "Linux", "d": "Linux", "v": "Linux"}
	return w
}

// A task is only for Linux, and its canary runs Windows. The first real run must still be on one host.
func TestIdleCanaryIsFollowedByAnother(t *testing.T) {
	for name, first := range map[string]task{
		"counted": {Canary: 1},
		"named":   {CanaryHosts: new(named("a"))},
	} {
		t.Run(name, func(t *testing.T) {
			w := mixedFleet(t)
			w.startWindow(first)

			w.succeedWith(skippedOnlyStep, "a")
			w.report(fleet.Failed, "c")

			w.want("Failed: t1[a] Success, t1[c] Failed", "a canary did not succeed")
		})
	}
}

// An association that is only for Linux works there. It becomes active although its first canary was idle.
func TestMixedFleetPassesItsCanaries(t *testing.T) {
	w := mixedFleet(t)
	w.associate("ada", desired{})

	w.succeedWith(skippedOnlyStep, "a")
	w.report(fleet.Success, "c")
	w.succeedWith(skippedOnlyStep, "b")
	w.succeed()

	w.want("Success: apply[a] Success, apply[c] Success, apply[bdv] Success")
	w.wantKept("a1 b1 c1 d1 v1")
}

// Every system skips the task. One canary for each shows that, and the other hosts then follow together.
func TestEachSystemHasOneIdleCanary(t *testing.T) {
	w := mixedFleet(t)
	w.startWindow(task{Canary: 1})

	w.succeedWith(skippedOnlyStep, "a")
	w.succeedWith(skippedOnlyStep, "c")

	w.want("InProgress: t1[a] Success, t1[c] Success, t1[bdv] InProgress")
}

// All hosts that could run a change are offline. It must not become active, because they would all apply it.
func TestIdleCanaryDoesNotVouchForOfflineHosts(t *testing.T) {
	w := mixedFleet(t)
	w.offline = "cd"
	w.associate("ada", desired{})

	w.succeedWith(skippedOnlyStep, "a")
	w.succeed()

	w.want("Failed: apply[a] Success, apply[] Failed", fleet.ReasonNoCanary)
	w.wantKept("")
}
