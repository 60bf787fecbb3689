package raftfsm

// An execution is one run of a maintenance window, association or runbook, or a one-off rollout.
// Executions are part of the replicated state, so old ones are deleted ("retired") to bound its size.

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// newestScheduled returns the scheduled run that was recorded last, or nil.
func newestScheduled(runs []*state.Execution) (newest *state.Execution) {
	for _, e := range runs {
		if e.Scheduled() && (newest == nil || e.Created > newest.Created) {
			newest = e
		}
	}
	return newest
}

// executionsToRetire returns up to entry.MaxRetired executions that can be deleted.
//
// An execution is retired once its retentionClass has enough newer ones. If it has no stored
// definition, it is also retired by age. In both cases it is kept while something depends on it.
func (s *step) executionsToRetire() (gone []*state.Execution) {
	all := s.Executions()
	newestFirst := func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) }
	slices.SortFunc(all, newestFirst)

	// Going from new to old, an execution's count is its position in its class, and the first
	// scheduled run of a window is its newest.
	counts := map[retentionClass]int{}
	hasNewestRun := map[string]bool{} // by window
	for _, e := range all {
		parent := s.Execution(e.Parent())
		if awaitsChild(parent, e) {
			continue // keep it, or the parent would start this child again
		}

		class, limit := s.retentionOf(e, parent)
		counts[class]++

		// A one-off rollout never has a definition. That of another execution may have been removed.
		hasDefinition := e.Type != fleet.RolloutType && s.Newest(e.Type, e.Name) != nil

		// Keep a window's newest scheduled run, from which its next run is computed.
		isWindowRun := hasDefinition && e.Type == fleet.WindowType && e.Scheduled()
		if isWindowRun && !hasNewestRun[e.Name] {
			hasNewestRun[e.Name] = true
			continue
		}

		overLimit := counts[class] > limit && s.stamp >= e.Stamp+int64(entry.KeptAtLeast)
		tooOld := !hasDefinition && s.stamp >= e.Stamp+int64(entry.KeptFor)
		if !overLimit && !tooOld {
			continue
		}

		if hasDefinition && s.isCurrentRollout(e) {
			continue
		}
		if e.Open() || slices.ContainsFunc(s.commandsOf(e), (*fleet.Command).Open) {
			continue // still running
		}

		gone = append(gone, e)
		if len(gone) == entry.MaxRetired {
			break
		}
	}
	return gone
}

// awaitsChild reports whether the step that started a child run is unfinished. parent may be nil.
func awaitsChild(parent, child *state.Execution) bool {
	if parent == nil || child.Run.Step >= len(parent.Steps) {
		return false
	}
	return !parent.Steps[child.Run.Step].Status.Final()
}

// isCurrentRollout reports whether e is the last or the active rollout of an association.
func (s *step) isCurrentRollout(e *state.Execution) bool {
	if e.Type != fleet.AssociationType {
		return false
	}
	rollouts := s.Rollouts(e.Name)
	return e == rollouts.Last || e == rollouts.Active
}

// retentionClass is a group of executions that share a limit on their number.
type retentionClass struct {
	typ, name string // of the definition; empty for child runs
	started   bool   // executions that never started are counted separately
	orphaned  bool   // child runs whose parent was deleted
}

// retentionOf returns the class of an execution, and how many of that class are kept. parent is
// nil if e has none, or if it was deleted.
func (s *step) retentionOf(e, parent *state.Execution) (_ retentionClass, limit int) {
	switch {
	case parent != nil: // all child runs share one limit
		return retentionClass{}, entry.KeptChildren
	case e.Parent() != "": // a child run is not kept beyond its parent
		return retentionClass{orphaned: true}, 0
	case e.Started != 0 && e.Type == fleet.RolloutType && s.Features() >= entry.Level9:
		return retentionClass{typ: e.Type, name: e.Name, started: true}, entry.KeptRollouts
	case e.Started != 0:
		return retentionClass{typ: e.Type, name: e.Name, started: true}, entry.KeptRuns
	default:
		return retentionClass{typ: e.Type, name: e.Name}, entry.KeptNonRuns
	}
}

// commandsOf returns the commands of an execution that are still stored.
func (s *step) commandsOf(e *state.Execution) (commands []*fleet.Command) {
	for i := range e.Steps {
		if c := s.Command(e.Steps[i].Command); c != nil && c.Execution == e.ID {
			commands = append(commands, c)
		}
	}
	return commands
}

// retireExecutions deletes old executions, and returns their number and their commands.
func (s *step) retireExecutions() (n int, commands []*fleet.Command) {
	gone := s.executionsToRetire()
	for _, e := range gone {
		commands = append(commands, s.commandsOf(e)...)
		s.deleteExecution(e)
	}
	return len(gone), commands
}

// deleteExecution deletes an execution with its signals.
func (s *step) deleteExecution(e *state.Execution) {
	for _, signal := range s.RequestsBelow(entry.KindSignal, state.SignalObject(e.ID, "")) {
		s.DeleteRequest(signal)
	}
	s.DeleteExecution(e)
}
