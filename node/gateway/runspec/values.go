package runspec

import (
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/commandbuild"
)

// ValueNotes returns the warnings that sending a pinned task's command directly would give, such as about
// a value that SSM's shell would interpret. It skips a task that cannot be bound: storing it reports that.
func ValueNotes(store commandbuild.Store, t *fleet.WindowTask) []string {
	if t.Runbook != "" {
		return runbooks.ValueNotesWith(store, t.Runbook, t.Parameters)
	}

	req, err := commandbuild.Task(store, t, commandbuild.SamplePseudoParameters(t.Name))
	if err != nil {
		return nil
	}
	_, parsed, err := commandbuild.BoundDocument(store, req)
	if err != nil {
		return nil
	}
	return document.Warnings(parsed, req.Parameters)
}
