package runbook

// An ActionLock step takes a lock on a name, on hosts, or on both, so that two runs do not work on
// the same thing at once. This file reads and validates the inputs of such a step.

import (
	"cmp"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

var lockName = lazyregexp.New(`^[\w./:-]{1,100}$`)

// LockName returns the Name of an ActionLock step, or "" if it has none.
func (s *Step) LockName(scope Scope) (string, error) {
	e := &evaluator{scope: scope}
	name, origin := e.scalar(e.selectInput(s.Inputs, "Name"))
	if origin >= fleet.FromHost {
		e.fail("a value from a host cannot name a lock: use a parameter, or InstanceIds")
	} else if s.Inputs["Name"] != nil && !lockName.MatchString(name) {
		e.fail("expected 1 to 100 letters, digits and _./:-, got %.80q", name)
	}
	return resultOrError(e, name)
}

// WaitsForLock reports whether an ActionLock step waits for another run instead of failing.
func (s *Step) WaitsForLock() bool {
	wait, set := s.Inputs["Wait"].(bool)
	return wait || !set
}

func (s *Step) locksHosts() bool { return s.Inputs["InstanceIds"] != nil || s.Inputs["Targets"] != nil }

// checkLock reports the mistakes in an ActionLock step that can be found before a run.
func (r *reader) checkLock(at document.Spot, s *Step) {
	if s.Inputs["Name"] == nil && !s.locksHosts() {
		r.Fail(at, "Name, InstanceIds or Targets is required")
	}
	if s.Continue {
		r.Warn(r.sources[s].at.Key("onFailure"), "the run continues without the lock if another run holds it: use Abort")
	}

	// Evaluate the name and the hosts as far as they are known, only to find errors.
	r.reportInputErrors(s, errorBeforeRun((*Step).LockName))
	r.reportInputErrors(s, errorBeforeRun((*Step).Hosts))
}

// checkCleanup warns of two mistakes with a step's handler, which is the step that runs after it
// fails or is canceled, typically to roll back.
func (r *reader) checkCleanup(at document.Spot, s *Step) {
	handler := cmp.Or(s.OnFailure, s.OnCancel)
	if handler == nil {
		return
	}

	switch s.Action {
	case ActionLock:
		// The handler of a lock step runs when the lock was not acquired.
		if handler.Action == ActionCommand {
			r.Warn(at, "step %s would run while another run holds the lock", handler.Name)
		}
	case ActionCommand:
		// Stopping a run interrupts any step that is not marked isCleanup. The run then follows
		// onCancel, so it never reaches a cleanup step that only onFailure names.
		stopSkipsHandler := !s.Cleanup && s.OnCancel == nil
		if handler.Cleanup && stopSkipsHandler {
			r.Warn(at, "a stop during this step skips %s: add onCancel: step:%[1]s", handler.Name)
		}
	}
}
