package scope

// A runbook can keep what a step printed as a value, and pass it to later commands and to child runs. A
// failed step can quote it in its reason. A value does not record which command it came from, so all of
// these are hidden unless the caller may read the output of every command of the outermost run.

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// runOutput is what is known about an outermost run and its descendants.
type runOutput struct {
	hidden   bool // the caller may not read the output of some command
	inValues bool // some value may come from output
}

// HidesRunValues reports whether the values of a run can contain output that the caller may not read.
func (s *Scope) HidesRunValues(e *state.Execution) bool {
	output := s.runOutputOf(e)
	return output.hidden && output.inValues
}

func (s *Scope) runOutputOf(e *state.Execution) runOutput {
	if s.allOutput {
		return runOutput{}
	}

	// The runs that a window or association starts share no values.
	for parent := s.Store.Execution(e.Parent()); parent != nil && parent.Run != nil; parent = s.Store.Execution(e.Parent()) {
		e = parent
	}
	output, known := s.runOutputs[e.ID]
	if !known {
		output = s.assessRun(e)
		s.runOutputs[e.ID] = output
	}
	return output
}

func (s *Scope) assessRun(root *state.Execution) (output runOutput) {
	if s.couldHaveRun(root) {
		return output
	}

	for e := range s.withDescendants(root) {
		output.hidden = output.hidden || slices.ContainsFunc(e.Steps, s.hidesStepOutput)
		output.inValues = output.inValues || (e.Run != nil && slices.ContainsFunc(e.Run.Values, MayBeOutput))
	}
	return output
}

// couldHaveRun reports whether the caller owns or started a run, or may start it with the same permissions.
func (s *Scope) couldHaveRun(e *state.Execution) bool {
	switch {
	case s.By == nil:
		return false
	case e.Owner == s.By.Name && s.Store.NamedSince(s.By) <= e.Stamp:
		return true
	case e.StartedBy == s.By.Name && raftfsm.Controls(s.Store.View, s.By, &e.Execution):
		return true
	}
	usesOwnersPermissions := e.Run != nil && e.Parent() == "" && !e.Personal()
	return usesOwnersPermissions && s.May.Allows(policy.Request{Operation: policy.SignalExecution, Name: e.Name})
}

func (s *Scope) withDescendants(root *state.Execution) iter.Seq[*state.Execution] {
	return func(yield func(*state.Execution) bool) {
		for queue := []*state.Execution{root}; len(queue) > 0 && yield(queue[0]); queue = queue[1:] {
			for i := range queue[0].Steps {
				queue = append(queue, s.childrenOf(queue[0], i)...)
			}
		}
	}
}

// childrenOf returns the stored runs that step i has started.
func (s *Scope) childrenOf(e *state.Execution, i int) (children []*state.Execution) {
	if e.Steps[i].Children == nil {
		return nil
	}
	for n := range e.Steps[i].Children.Count {
		if child := s.Store.Execution(fleet.ChildID(e.ID, i, n)); child != nil {
			children = append(children, child)
		}
	}
	return children
}

// hidesStepOutput reports whether a step has output that the caller may not read. If its command has
// been pruned, that has to be assumed.
func (s *Scope) hidesStepOutput(step fleet.ExecutionStep) bool {
	if step.Command == "" {
		return false
	}
	cmd := s.Store.Command(step.Command)
	return cmd == nil || slices.ContainsFunc(cmd.Targets, func(id fleet.NodeID) bool { return !s.ReadsOutput(cmd, id) })
}

// MayBeOutput reports whether a value of a run can contain output.
func MayBeOutput(v fleet.RunValue) bool {
	_, err := strconv.ParseInt(v.JSON, 10, 32)
	isExitCode := err == nil && strings.HasSuffix(v.Name, ".ResponseCode")
	return v.Origin == fleet.FromHost && !isExitCode
}

// HidesStepReason reports whether the reason of step i is hidden with the output.
func (s *Scope) HidesStepReason(e *state.Execution, i int) bool {
	step := &e.Steps[i]
	inRunbook := step.Action != "" || step.Children != nil
	if !inRunbook || step.Reason == "" || !s.runOutputOf(e).hidden {
		return false
	}

	failed := step.Status == fleet.ExecutionFailed || step.Status == fleet.ExecutionCutOff
	if step.Children != nil { // the reason repeats that of a child run, or quotes its values
		return slices.ContainsFunc(s.childrenOf(e, i), s.hidesRunReason) || (failed && s.HidesRunValues(e))
	}

	// If hosts failed, the reason has at most theirs. Any other failure can quote output or a value.
	if cmd := s.Store.Command(step.Command); cmd != nil && cmd.Count(fleet.Success) < len(cmd.Targets) {
		return failed && reasonsQuoteOutput(cmd)
	}
	return failed
}

// RunReason returns the reason of an execution as the caller may read it.
func (s *Scope) RunReason(e *state.Execution) string {
	if e.Reason != "" && s.hidesRunReason(e) {
		return fleet.HiddenOutput
	}
	return e.Reason
}

// hidesRunReason reports whether the reason of an execution can repeat the hidden one of a step.
func (s *Scope) hidesRunReason(e *state.Execution) bool {
	for i := range e.Steps {
		if s.HidesStepReason(e, i) {
			return true
		}
	}
	return false
}

// hidesExecutionReason is hidesRunReason for the record of an execution or step.
func (s *Scope) hidesExecutionReason(r *fleet.AuditRecord) bool {
	if e := s.Store.Execution(r.Detail["Execution"]); e != nil {
		return s.hidesRunReason(e)
	}

	// The steps are no longer known. Any run of a runbook could have had one that failed.
	failed := r.Outcome == string(fleet.ExecutionFailed) || r.Outcome == string(fleet.ExecutionCutOff)
	mayQuote := r.Detail["Type"] == fleet.RunbookType || (failed && r.Detail["Type"] != fleet.AccessType)
	return mayQuote && !s.IsCaller(r.Operator, r.Time)
}

// hidesParameters reports whether a command's parameters can contain earlier output that the caller
// may not read. They are never hidden from those who may read the command's own output.
func (s *Scope) hidesParameters(cmd *fleet.Command) bool {
	if s.allOutput || cmd.Execution == "" {
		return false
	}
	e := s.Store.Execution(cmd.Execution)
	if e == nil || e.Run == nil || !s.HidesRunValues(e) {
		return false
	}
	return !slices.ContainsFunc(cmd.Targets, func(id fleet.NodeID) bool { return s.ReadsOutput(cmd, id) })
}

// hidesRecordParameters is hidesParameters for the record of a command.
func (s *Scope) hidesRecordParameters(r *fleet.AuditRecord) bool {
	if r.Detail["Execution"] == "" {
		return false
	}
	if cmd := s.Store.Command(fleet.CommandID(r.Target)); cmd != nil {
		return s.hidesParameters(cmd)
	}
	if e := s.Store.Execution(r.Detail["Execution"]); e != nil && (e.Run == nil || !s.HidesRunValues(e)) {
		return false
	}
	return !s.readsPrunedOutput(r)
}
