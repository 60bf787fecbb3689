package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
)

// loseCanary starts a rollout whose canary goes offline during its run.
func (w *world) loseCanary() {
	w.associate("ada", desired{})
	w.report(fleet.InProgress, "a")
	w.offline = "a"
	w.tick(0)
	w.want(canaryRuns)
}

func TestHaltedRolloutLeavesOfflineHosts(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"a newer version starts": func(w *world) {
			w.raiseToDrainLevel()
			w.loseCanary()
			w.associate("ada", desired{Script: "date"})
			w.want("InProgress: apply[b] InProgress")
			w.wantKept("")
		},
		"pause and resume": func(w *world) {
			w.raiseToDrainLevel()
			w.loseCanary()
			w.pause()
			w.resume()
			w.want("InProgress: apply[b] InProgress")
		},
		"an online host is awaited": func(w *world) {
			w.raiseToDrainLevel()
			w.loseCanary()
			w.offline = ""
			w.associate("ada", desired{Script: "date"})
			w.want(canaryRuns)
		},
		"older voters keep waiting": func(w *world) {
			w.loseCanary()
			w.associate("ada", desired{Script: "date"})
			w.want(canaryRuns)
		},
	})
}

// rejectAfterCanary has the first host after the canary reject a rollout. It returns how many hosts
// still wait for their turn.
func (w *world) rejectAfterCanary(maxErrors string) (waiting int) {
	w.associate("ada", desired{MaxErrors: maxErrors})
	w.succeed()

	c := w.command()
	for _, row := range w.view().Invocations(c.ID) {
		if row.State != fleet.Staged {
			w.report(fleet.Undeliverable, w.view().NodeName(c.Targets[row.Index]))
			break
		}
	}
	return w.command().Count(fleet.Staged, fleet.Pending)
}

func TestRejectionHaltsRollout(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"no failure is tolerated": func(w *world) {
			w.raiseToDrainLevel()
			if waiting := w.rejectAfterCanary("0"); waiting > 0 {
				w.t.Fatalf("%d hosts will still start", waiting)
			}
			w.expire(5 * time.Minute)
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "a host rejected it")
			w.wantKept("")
			w.wantIdle()
		},
		"one is tolerated": func(w *world) {
			w.raiseToDrainLevel()
			if w.rejectAfterCanary("1") == 0 {
				w.t.Error("the rollout was halted")
			}
		},
		"older voters continue": func(w *world) {
			if w.rejectAfterCanary("0") == 0 {
				w.t.Error("the rollout was halted")
			}
		},
	})
}
