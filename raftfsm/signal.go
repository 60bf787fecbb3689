package raftfsm

// Operators start, stop and answer executions with signed requests called signals. An execution is
// one of these:
//
//   - a run of a stored definition: a maintenance window, an association or a runbook
//   - a rollout (RolloutType), whose work is in the signal itself
//   - a request for temporary access to a role (AccessType)
//
// Applying a signal runs nothing. It stores the signal, and the voters derive the execution's next
// steps from it; see derive.go.

import (
	"cmp"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func applySignal(s *step, e *entry.Signal, by *fleet.Operator) (string, error) {
	if err := s.requireWindows(); err != nil {
		return "", err
	}
	req, err := entry.ParseSignal(e.Request)
	if err != nil {
		return "", err
	}
	if req.Action == fleet.SignalForceStop && s.Features() < entry.Level6 {
		return "", entry.ErrNeedsLevel6 // both levels require the same release
	}
	if s.Features() < entry.Level6 && entry.NamesPackedHosts(e.Request) {
		return "", entry.ErrPackedRollout
	}

	if err := req.CheckContentAt(s.Features()); err != nil {
		return "", err
	}

	switch req.Action {
	case fleet.SignalStart:
		return s.startExecution(req, e, by)
	case fleet.SignalStop, fleet.SignalForceStop:
		return req.ExecutionId, s.stopExecution(req.ExecutionId, req.Action, e, by)
	default:
		return req.ExecutionId, s.storeAnswerSignal(req, e, by)
	}
}

// startExecution stores a pending execution, from which the voters derive the first record.
func (s *step) startExecution(req *entry.SignalV1, e *entry.Signal, by *fleet.Operator) (string, error) {
	if err := MayStart(s.View, by, req); err != nil {
		return "", err
	}
	pending, err := pendingExecution(&state.Request{Stamp: s.stamp, Request: e.Request, Proof: e.Proof})
	if err != nil {
		return "", err
	}
	if err := s.admitExecution(req, pending, by); err != nil {
		return "", err
	}

	s.storeRequest(entry.KindSignal, state.SignalObject(pending.ID, fleet.SignalStart), &e.Authority)
	s.PutExecution(&state.Execution{Execution: *pending, Key: pending.ID, Created: s.index, Stamp: s.stamp})
	return pending.ID, nil
}

// admitExecution checks a new execution against pauses and the executions that already exist.
func (s *step) admitExecution(req *entry.SignalV1, pending *fleet.Execution, by *fleet.Operator) error {
	if s.Execution(pending.ID) != nil {
		return fleet.Errorf(fleet.Conflict, "execution %s already exists", pending.ID)
	}
	if req.Type == fleet.AssociationType && s.Paused(req.Type, req.Name) {
		return fleet.Errorf(fleet.Conflict, "association %s is paused", req.Name).
			WithHint("resume it with: fleet state resume %s", req.Name)
	}

	switch req.Type {
	case fleet.RunbookType, fleet.AccessType:
		return s.checkOpenRuns(by)
	case fleet.RolloutType:
		rollouts := s.ExecutionsOf(pending.Type, pending.Name)
		open := slices.DeleteFunc(rollouts, func(e *state.Execution) bool { return !e.Open() })
		if len(open) >= entry.MaxOpenRollouts {
			return fleet.Errorf(fleet.Throttled, "%s has reached the limit of %d running rollouts", by.Name, entry.MaxOpenRollouts)
		}
		return nil
	default:
		return s.checkIdle(pending)
	}
}

func (s *step) checkOpenRuns(by *fleet.Operator) error {
	open := s.OpenExecutions()
	if len(open) >= entry.MaxOpen {
		return fleet.Errorf(fleet.Throttled, "the fleet has reached the limit of %d unfinished runs", entry.MaxOpen)
	}

	own := slices.DeleteFunc(open, func(e *state.Execution) bool { return e.StartedBy != by.Name })
	if len(own) >= entry.MaxOpenRuns {
		return fleet.Errorf(fleet.Throttled, "%s has reached the limit of %d unfinished runs and requests", by.Name, entry.MaxOpenRuns)
	}
	return nil
}

func answerExecutionID(_ *step, id string) any { return id }

// pendingExecution returns the execution that a signal starts. The ID is derived from the
// signal's proof, so that replaying the proof cannot start a second execution.
func pendingExecution(signal *state.Request) (*fleet.Execution, error) {
	req, err := entry.ParseSignal(signal.Request)
	if err != nil {
		return nil, err
	}
	p, err := identity.ParseProof(signal.Proof)
	if err != nil {
		return nil, err
	}

	return &fleet.Execution{
		ID:        fleet.DerivedID(string(p.Fleet), string(p.Key[:]), string(p.Nonce[:])),
		Type:      req.Type,
		Name:      cmp.Or(req.Name, string(p.Operator)),
		StartedBy: p.Operator,
		Due:       signal.Stamp,
		Status:    fleet.ExecutionPending,
		Version:   req.Version,
		Role:      req.Role,
	}, nil
}

// MayStart checks that a principal may start an execution. Voters check it again before the
// first step, because a snapshot does not show who owned a window in the past.
func MayStart(v state.View, by *fleet.Operator, req *entry.SignalV1) error {
	if req.Role != "" {
		if err := checkCanRequestApproval(v, by, req); err != nil {
			return err
		}
		// The execution will wait for approval, so check the rest as if the role had been approved.
		by = policy.Unlock(by, req.Role)
	}

	switch req.Type {
	case fleet.AccessType:
		return nil
	case fleet.RunbookType:
		return mayStartRunbook(v, by, req)
	case fleet.RolloutType: // each of its commands is checked in full
		return policy.Of(by).Check(policy.Request{Operation: policy.SendCommand, Partial: true})
	default:
		return mayStartDefined(v, by, req)
	}
}

// mayStartDefined checks that a principal may start a window or an association.
func mayStartDefined(v state.View, by *fleet.Operator, req *entry.SignalV1) error {
	may := policy.Of(by)
	defines := may.Allows(policy.Request{Operation: entry.DefineOperation + req.Type, Name: req.Name})
	signalErr := may.Check(policy.Request{Operation: policy.SignalExecution, Name: req.Name})
	maySignal := signalErr == nil

	version := v.Newest(req.Type, req.Name)
	if version == nil {
		if !maySignal && !defines && !may.Has(policy.ReadFleet) {
			return signalErr // do not reveal which names exist
		}
		if req.Type == fleet.AssociationType {
			return fleet.Errorf(fleet.NotFound, "association %q not found", req.Name).WithHint("list them with: fleet state ls")
		}
		return fleet.Errorf(fleet.NotFound, "window %q not found", req.Name).WithHint("list them with: fleet window ls")
	}

	// The owner needs no permission to signal. Nor does a principal that could define the same
	// window or association as its own.
	if !maySignal {
		owner := v.Owner(state.OwnerName(version), version.Stamp)
		if owner == nil {
			return signalErr
		}
		_, lacks := may.Lacks(policy.Of(owner))
		couldDefine := defines && !lacks
		if owner.Name != by.Name && !couldDefine {
			return signalErr
		}
	}

	if req.IgnoreFreeze {
		return may.Check(policy.Request{Operation: entry.DefineOperation + fleet.FreezeType})
	}
	return nil
}

// stopExecution is idempotent. Hosts that have started finish their command.
func (s *step) stopExecution(id, action string, e *entry.Signal, by *fleet.Operator) error {
	row := s.Execution(id)
	if row == nil || !ReadsExecution(s.View, by, &row.Execution) {
		return state.ExecutionNotFound(id)
	}

	cancelsAll := policy.Of(by).Unlimited(policy.CancelCommand)
	if !Controls(s.View, by, &row.Execution) && !cancelsAll {
		return policy.Denied("operator %q may not stop execution %s: that requires %s or %s",
			by.Name, id, policy.SignalExecution, policy.CancelCommand)
	}
	if action == fleet.SignalForceStop {
		if row.Type != fleet.RunbookType {
			return fleet.Errorf(fleet.Invalid, "%s applies only to the runs of runbooks", action)
		}
		ownRun := by.Name == row.StartedBy || by.Name == row.Owner
		if !ownRun && !cancelsAll {
			return policy.Denied("operator %q may not skip the cleanup of another operator's run: that requires %s on all hosts",
				by.Name, policy.CancelCommand)
		}
	}

	if row.Open() && s.Signal(id, action) == nil {
		s.storeRequest(entry.KindSignal, state.SignalObject(id, action), &e.Authority)
		stopped := *row
		stopped.Stamp = s.stamp
		s.PutExecution(&stopped)
		s.cancelSteps(&stopped)
	}
	return nil
}

// isExecutionStarter reports whether a principal, or a lease that it issued, started an execution.
func isExecutionStarter(v state.View, by *fleet.Operator, e *fleet.Execution) bool {
	object := state.SignalObject(e.ID, fleet.SignalStart)
	if by.Login != nil {
		return v.SignedByPerson(entry.KindSignal, object, by)
	}

	starter, err := v.Signer(entry.KindSignal, object)
	if err != nil {
		return false
	}
	samePrincipal := starter.Name == by.Name && starter.Created == by.Created // names can be reused
	return samePrincipal || starter.Parent == by.Name
}

// Controls reports whether a principal started or owns an execution, or manages its definition.
func Controls(v state.View, by *fleet.Operator, e *fleet.Execution) bool {
	if isExecutionStarter(v, by, e) {
		return true
	}
	if parent := v.Execution(e.Parent()); parent != nil {
		return Controls(v, by, &parent.Execution)
	}
	hasDefinition := e.Type != fleet.RolloutType && e.Type != fleet.AccessType
	if hasDefinition {
		return Manages(v, by, e.Type, e.Name)
	}
	return policy.Of(by).Unlimited(policy.SignalExecution)
}

// Manages reports whether a principal owns a window or association, or may change or start it.
func Manages(v state.View, by *fleet.Operator, typ, name string) bool {
	// Owner returns nil for a later operator who merely reuses the owner's name.
	version := v.Newest(typ, name)
	owns := version != nil && state.OwnerName(version) == by.Name && v.Owner(by.Name, version.Stamp) != nil
	if owns {
		return true
	}

	may := policy.Of(by)
	return may.Allows(policy.Request{Operation: entry.DefineOperation + typ, Name: name}) ||
		may.Allows(policy.Request{Operation: policy.SignalExecution, Name: name})
}

// ReadsExecution reports whether an execution is visible to a principal.
func ReadsExecution(v state.View, by *fleet.Operator, e *fleet.Execution) bool {
	return policy.Of(by).Has(policy.ReadFleet) || Controls(v, by, e) || isApprover(v, by, e)
}

// ReadsValues reports whether a principal may read a run's parameters and outputs. A run that
// uses its starter's permissions can contain anything that the starter can read, so managing
// the runbook is not enough.
func ReadsValues(v state.View, by *fleet.Operator, e *fleet.Execution) bool {
	if parent := v.Execution(e.Parent()); parent != nil {
		return ReadsValues(v, by, &parent.Execution)
	}
	if policy.Of(by).Has(policy.ReadFleet) || isExecutionStarter(v, by, e) {
		return true
	}
	return !e.Personal() && Controls(v, by, e)
}
