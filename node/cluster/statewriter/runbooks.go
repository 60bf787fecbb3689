package statewriter

import (
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

// checkRunbookRemoval rejects the removal of a runbook while a run may still need its cleanup steps, or is
// rolling back.
func (w *Writer) checkRunbookRemoval(item *entry.DefineItemV1, proof []byte) error {
	v := w.cfg.FSM.Store().Snapshot().View
	isCleanup := func(s *runbook.Step) bool { return s.Cleanup }
	isProtected := func(s fleet.ExecutionStep) bool { return s.Protected }
	for _, e := range v.ExecutionsOf(fleet.RunbookType, item.Name) {
		source := v.SourceOf(&e.Execution)
		if !e.Open() || source == nil {
			continue
		}
		book, err := engine.Runbook(v, source)
		if err != nil {
			continue
		}
		if !slices.ContainsFunc(book.Steps, isCleanup) && !slices.ContainsFunc(e.Steps, isProtected) {
			continue
		}

		// Check the permission first, because the error below reveals the run.
		if _, err := w.ownerOf(v, policy.DefineRunbook, item, proof); err != nil {
			return err
		}
		return fleet.Errorf(fleet.Conflict, "cannot delete runbook %s: run %.8s is unfinished, and would lose its cleanup steps",
			item.Name, e.ID).
			WithHint("wait for it, or use: fleet runbook rm --stop %s", item.Name)
	}
	return nil
}
