package runbook

// The inputs of ActionLock.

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

func (r *reader) checkLock(at document.Spot, s *Step) {
	if s.Inputs["Name"] == nil && !s.locksHosts() {
		r.Fail(at, "Name, InstanceIds or Targets is required")
	}
	if s.Continue {
		r.Warn(r.sources[s].at.Key("onFailure"), "the run continues without the lock if another run holds it: use Abort")
	}

	r.reportInputErrors(s, errorBeforeRun((*Step).LockName))
	r.reportInputErrors(s, errorBeforeRun((*Step).Hosts))
}

// checkCleanup warns of a rollback that runs without its lock, or that a stop skips.
func (r *reader) checkCleanup(at document.Spot, s *Step) {
	switch handler := cmp.Or(s.OnFailure, s.OnCancel); {
	case handler == nil:
		return
	case s.Action == ActionLock && handler.Action == ActionCommand:
		r.Warn(at, "step %s would run while another run holds the lock", handler.Name)
	case s.Action == ActionCommand && handler.Cleanup && !s.Cleanup && s.OnCancel == nil:
		r.Warn(at, "a stop during this step skips %s: add onCancel: step:%[1]s", handler.Name)
	}
}
