package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
)

// A step fails, its onFailure starts a rollback, and an operator stops the run. The rollback finishes,
// but nothing that a successful run would do next. The run still counts as failed.
func TestStopLetsARollbackFinish(t *testing.T) {
	deploy := shell("deploy", "a", "true", "onFailure: 'step:undo'")
	more := shell("more", "b", "true", "isEnd: true")
	undo := shell("undo", "a", "true")

	for name, tc := range map[string]struct {
		steps []string
		want  string
	}{
		"all of its steps": {
			[]string{deploy, more, undo, shell("start", "a", "true")},
			"Failed: deploy[a] Failed, undo[a] Success, start[a] Success",
		},
		"until it rejoins the other steps": {
			[]string{deploy, more, shell("undo", "a", "true", "nextStep: more")},
			"Failed: deploy[a] Failed, undo[a] Success",
		},
		"without trying again": {
			[]string{deploy, more, shell("undo", "a", "true", "nextStep: deploy")},
			"Failed: deploy[a] Failed, undo[a] Success",
		},
		"a last step that also follows a success": {
			[]string{deploy, undo, more},
			"Failed: deploy[a] Failed, undo[a] Success",
		},
		"until it waits for a person": {
			[]string{deploy, more, undo, "{name: hold, action: 'aws:pause'}"},
			"Failed: deploy[a] Failed, undo[a] Success",
		},
		"a step that changes a label": {
			[]string{deploy, more, undo, addLabel("")},
			"Failed: deploy[a] Failed, undo[a] Success, mark[] Success",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.runbook("ada", tc.steps...)
			w.report(fleet.Failed, "a")

			w.stopRun()
			w.tick(cleanupTime + time.Minute)
			w.succeed()
			w.succeed()

			w.want(tc.want, "stopped by ada; step deploy")
		})
	}
}

// An operator stops a run after a failure, and the step that is running is cancelled. A critical failure
// decides the result.
func TestStopCancelsWhatIsNoRollback(t *testing.T) {
	more := shell("more", "b", "true", "isEnd: true")
	undo := shell("undo", "a", "true")
	withRollback := []string{shell("deploy", "a", "true", "onFailure: 'step:undo'"), more, undo}

	for name, tc := range map[string]struct {
		steps []string
		stop  func(*world)
		want  string
	}{
		"a rollback, by force": {withRollback, (*world).forceStop, "Failed: deploy[a] Failed, undo[a] Cancelled"},
		"the alternative to a step that is not critical": {
			[]string{shell("deploy", "a", "true", "onFailure: 'step:undo'", "isCritical: false"), more, undo},
			(*world).stopRun, "Cancelled: deploy[a] Failed, undo[a] Cancelled",
		},
		"another try": {
			[]string{shell("deploy", "a", "true", "onFailure: 'step:deploy'")},
			(*world).stopRun, "Failed: deploy[a] Failed, deploy[a] Cancelled",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.runbook("ada", tc.steps...)
			w.report(fleet.Failed, "a")
			w.report(fleet.InProgress, "a")

			tc.stop(w)
			w.tick(cancelTime)

			w.want(tc.want)
		})
	}
}

// A run is stopped during a cleanup step, and the cleanup step that follows still changes its label.
func TestCleanupStepChangesALabelAfterAStop(t *testing.T) {
	w := newWorld(t)
	w.runbook("ada", shell("undo", "a", "true", "isCleanup: true"), addLabel(", isCleanup: true"))

	w.stopRun()
	w.succeed()

	w.want("Cancelled: undo[a] Success, mark[] Success")
	if got := w.view().Node(nodeID("a")).Labels["state"]; got != "undone" {
		t.Errorf("got the label state=%q, want undone", got)
	}
}

func addLabel(options string) string {
	return "{name: mark, action: 'aws:executeAwsApi'" + options + ", inputs: {Service: ssm, Api: AddTagsToResource, " +
		"ResourceType: ManagedInstance, ResourceId: a, Tags: [{Key: state, Value: undone}]}}"
}
