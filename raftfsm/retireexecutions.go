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
	type class struct {
		typ, name string
		started   bool
	}
	all, counts, anchored := s.Executions(), map[class]int{}, map[string]bool{}
	slices.SortFunc(all, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
	for _, e := range all {
		c, limit := class{e.Type, e.Name, e.Started != 0}, entry.KeptNonRuns
		exists := e.Type != fleet.RolloutType && s.Newest(e.Type, e.Name) != nil
		switch parent := s.Execution(e.Parent()); {
		case parent != nil && e.Run.Step < len(parent.Steps) && !parent.Steps[e.Run.Step].Status.Final(): // keep it, or the parent would start this child again
			continue
		case parent != nil:
			c, limit = class{}, entry.KeptChildren
		case e.Parent() != "":
			c, limit = class{started: true}, 0
		case c.started:
			limit = entry.KeptRuns
		}
		counts[c]++
		anchor := exists && e.Type == fleet.WindowType && e.Scheduled() && !anchored[e.Name]
		anchored[e.Name] = anchored[e.Name] || anchor
		old := counts[c] > limit && s.stamp >= e.Stamp+int64(entry.KeptAtLeast) || !exists && s.stamp >= e.Stamp+int64(entry.KeptFor)
		if old && exists && e.Type == fleet.AssociationType {
			rollouts := s.Rollouts(e.Name)
			anchor = e == rollouts.Last || e == rollouts.Active
		}
		if old && !anchor && !e.Open() && len(gone) < entry.MaxRetired && !slices.ContainsFunc(s.commandsOf(e), (*fleet.Command).Open) {
			gone = append(gone, e)
		}
	}
	return gone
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
