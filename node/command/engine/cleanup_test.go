package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

func (w *world) forceStop() {
	w.signal("ada", entry.SignalV1{Action: fleet.SignalForceStop, ExecutionId: w.run})
	w.tick(0)
}

// A step with isCleanup runs to its end even if the run is stopped. Only a forced stop skips or cancels
// it.
func TestCleanupSteps(t *testing.T) {
	steps := []string{
		shell("deploy", "a", "true", "onFailure: 'step:undo'", "onCancel: 'step:undo'"),
		shell("undo", "a", "true", "isCleanup: true"),
		shell("start", "a", "true", "isCleanup: true"),
		shell("more", "b", "true"),
	}
	const call = "{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}" // without its closing brace

	scenarios(t, map[string]func(*world){
		"a stop lets a rollback finish": func(w *world) {
			w.runbook("ada", steps...)
			w.report(fleet.Failed, "a")

			w.stopRun()
			w.tick(time.Hour)
			w.succeed()
			w.succeed()
			w.want("Failed: deploy[a] Failed, undo[a] Success, start[a] Success", "stopped by ada; step deploy")
		},
		"the limit of onCancel does not apply": func(w *world) {
			w.runbook("ada", steps...)
			w.stopRun()
			w.report(fleet.Cancelled, "a")

			w.tick(cleanupTime)
			w.tick(cancelTime)
			w.succeed()
			w.succeed()
			w.want("Cancelled: deploy[a] Cancelled, undo[a] Success, start[a] Success")
		},
		"a failed rollback is named": func(w *world) {
			w.runbook("ada", steps...)
			w.report(fleet.Failed, "a")
			w.report(fleet.Failed, "a")
			w.want("Failed: deploy[a] Failed, undo[a] Failed", "cleanup step undo failed, after step deploy")
		},
		"a narrow role cannot force another operator's run": func(w *world) {
			w.role("signal", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{"Read", policy.SignalExecution}}}})
			w.operator("bob", "signal")
			w.runbook("ada", steps...)

			for action, allowed := range map[string]bool{fleet.SignalStop: true, fleet.SignalForceStop: false} {
				signal := w.signed("bob", policy.SignalExecution, entry.SignalV1{Action: action, ExecutionId: w.run})
				if err := w.fsm.Try(&entry.Signal{Authority: signal}).Err; (err == nil) != allowed {
					w.t.Errorf("%s: got the error %v, want it allowed: %t", action, err, allowed)
				}
			}
		},
		"force skips onCancel": func(w *world) {
			w.runbook("ada", steps...)
			w.forceStop()
			w.report(fleet.Cancelled, "a")
			w.want("Cancelled: deploy[a] Cancelled", "without cleanup")
		},
		"force after a stop waits for the host": func(w *world) {
			w.runbook("ada", steps...)
			w.stopRun()
			w.report(fleet.Cancelled, "a")
			w.report(fleet.InProgress, "a")
			w.tick(time.Minute)

			w.forceStop()
			w.want("InProgress: deploy[a] Cancelled, undo[a] InProgress")

			w.tick(cancelTime)
			w.want("Cancelled: deploy[a] Cancelled, undo[a] Cancelled")
		},
		"in a child run": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book(steps...))
			w.runbook("ada", call+"}")
			w.report(fleet.Failed, "a")

			w.stopRun()
			w.succeed()
			w.succeed()
			w.at(fleet.ChildID(w.run, 0, 0)).want("Failed: deploy[a] Failed, undo[a] Success, start[a] Success")
		},
		"only force reaches the child of a cleanup step": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book(shell("one", "a", "true"), shell("two", "a", "true")))
			w.runbook("ada", call+", isCleanup: true}")

			w.stopRun()
			w.succeed()

			w.forceStop()
			w.tick(cancelTime)
			w.want("Cancelled: call[] Cancelled")
			w.at(fleet.ChildID(w.run, 0, 0)).want("Cancelled: one[a] Success, two[a] Cancelled")
		},
		"a loop": func(w *world) {
			loop := "{name: each, action: 'aws:loop', isCleanup: true, inputs: {Iterators: [a, b], Steps: [" + shell("one", "a", "true") + "]}}"
			w.runbook("ada", loop, steps[3])

			w.stopRun()
			w.succeed()
			w.succeed()
			w.want("Cancelled: each[] Success, one[a] Success, one[a] Success")
		},
	})
}
