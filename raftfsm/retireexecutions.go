package raftfsm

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

// retiredExecutions returns the finished executions whose retention period has passed. It
// excludes a window's newest scheduled run, from which the next run is computed, and an
// association's last and active rollouts.
func (s *step) retiredExecutions() (gone []*state.Execution) {
	all := s.Executions()
	newestFirst := func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) }
	slices.SortFunc(all, newestFirst)

	counts := map[retentionClass]int{}
	hasNewestRun := map[string]bool{} // by window
	for _, e := range all {
		parent := s.Execution(e.Parent())
		awaited := parent != nil && e.Run.Step < len(parent.Steps) && !parent.Steps[e.Run.Step].Status.Final()
		if awaited {
			continue // keep it, or the parent would start this child again
		}

		class, limit := retentionOf(e, parent)
		counts[class]++

		defined := e.Type != fleet.RolloutType && s.Newest(e.Type, e.Name) != nil
		if defined && e.Type == fleet.WindowType && e.Scheduled() && !hasNewestRun[e.Name] {
			hasNewestRun[e.Name] = true
			continue
		}

		// While a definition exists, only the number of its executions is limited, not their age.
		evicted := counts[class] > limit && s.stamp >= e.Stamp+int64(entry.KeptAtLeast)
		expired := !defined && s.stamp >= e.Stamp+int64(entry.KeptFor)
		if !evicted && !expired {
			continue
		}

		if defined && e.Type == fleet.AssociationType {
			if rollouts := s.Rollouts(e.Name); e == rollouts.Last || e == rollouts.Active {
				continue
			}
		}
		if e.Open() || slices.ContainsFunc(s.commandsOf(e), (*fleet.Command).Open) {
			continue
		}

		gone = append(gone, e)
		if len(gone) == entry.MaxRetired {
			break
		}
	}
	return gone
}

// retentionClass is a group of executions that share a limit on their number.
type retentionClass struct {
	typ, name string
	started   bool
}

// retentionOf returns the class of an execution, and how many of that class are kept. parent is
// nil if e has none, or if it was deleted.
func retentionOf(e, parent *state.Execution) (_ retentionClass, limit int) {
	switch {
	case parent != nil: // all child runs share one limit
		return retentionClass{}, entry.KeptChildren
	case e.Parent() != "": // the parent was deleted
		return retentionClass{started: true}, 0 // started only sets this class apart from the one above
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
	gone := s.retiredExecutions()
	for _, e := range gone {
		commands = append(commands, s.commandsOf(e)...)
		for _, signal := range s.RequestsBelow(entry.KindSignal, state.SignalObject(e.ID, "")) {
			s.DeleteRequest(signal)
		}
		s.DeleteExecution(e)
	}
	return len(gone), commands
}
