package runbook

import "fleet/node/fleet"

// DefaultApprovers returns the approvers of a step if its parameters have their defaults. It
// returns nil for another action, or if they are not known before the run.
func (r *Runbook) DefaultApprovers(s *Step) *fleet.Approvers {
	return s.Approvers(func(name string) (Value, error) {
		if p, found := r.Parameters[name]; found && p.Default != nil {
			return Value{Data: p.Default}, nil
		}
		return Value{}, fleet.Errorf(fleet.NotFound, "%s has no default", name)
	})
}

// Approvers returns the approvers of an ActionApprove step, or nil if scope lacks a value for them.
func (s *Step) Approvers(scope Scope) *fleet.Approvers {
	if s.Action != ActionApprove {
		return nil
	}
	alone := Step{Inputs: map[string]any{"Approvers": s.Inputs["Approvers"]}}
	if required, set := s.Inputs["MinRequiredApprovals"]; set {
		alone.Inputs["MinRequiredApprovals"] = required
	}
	approvers, _, _ := alone.Approval(scope) // nil on error, which the run reports
	return approvers
}
