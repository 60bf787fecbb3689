package executionapi

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/rolesummary"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file adds to the view of an execution what was requested, its values, and its approvals.
// An execution is work that the voters carry out step by step, such as the run of a runbook, a
// rollout, or a request for temporary access. An operator starts one with a signed request, called
// its start signal. It may then have to wait until other operators approve it.

// StartOf returns the signal that started an execution, or nil if it has none.
func StartOf(v state.View, e *state.Execution) *entry.SignalV1 {
	if stored := v.Signal(e.ID, fleet.SignalStart); stored != nil {
		req, _ := entry.ParseSignal(stored.Request) // cannot fail: Apply or Restore has already parsed the request
		return req
	}
	return nil
}

// addRequest adds the request that started an execution to its view.
func addRequest(sc *scope.Scope, view *fleet.ExecutionView, e *state.Execution) {
	view.Role = e.Role
	unprocessed := e.Sequence == 0 // the engine has not updated the execution yet
	if unprocessed && awaitsApproval(sc.Store.View, e) {
		view.Status = fleet.ExecutionWaiting
	}

	// The role may have changed since the request was decided.
	if e.Role != "" {
		decided := cmp.Or(e.Started, e.Ended, state.Present)
		view.Access = rolesummary.Of(sc.Store.RulesAt(e.Role, decided))
	}

	switch {
	case e.Run != nil:
		view.Run = &fleet.RunView{Parent: e.Run.Parent, Target: e.Run.Target, Event: e.Run.Event}
	case e.Type == fleet.RunbookType:
		view.Run = &fleet.RunView{}
	case e.Type == fleet.AccessType:
		if access, err := engine.ParseAccessRequest(StartOf(sc.Store.View, e)); err == nil {
			view.Lease = access.Name
			view.Seconds = access.Seconds
		}
	}
}

// addValues adds the parameters, variables and outputs of a run.
func addValues(sc *scope.Scope, view *fleet.ExecutionView, e *state.Execution) {
	if req := StartOf(sc.Store.View, e); req != nil {
		view.Run.Input, _ = engine.ParseRunbookInput(req) // invalid input has already failed the run
	}
	if e.Run == nil {
		return
	}

	run := e.Run
	if sc.HidesRunValues(e) {
		run = withoutOutput(run)
		view.Run.OutputHidden = true
	}

	// All values share one namespace: NAME is a parameter, variable:NAME a variable, and STEP.NAME an output.
	// Each filter reports whether a value is of its kind, and returns the name under which to show it.
	outputs := engine.OutputNames(sc.Store.View, &e.Execution)
	asParameter := func(name string) (string, bool) { return name, !strings.ContainsAny(name, ".:") }
	asVariable := func(name string) (string, bool) { return strings.CutPrefix(name, "variable:") }
	asOutput := func(name string) (string, bool) { return name, slices.Contains(outputs, name) }

	view.Run.Parameters = engine.FormatRunValues(run, asParameter)
	view.Run.Variables = engine.FormatRunValues(run, asVariable)
	view.Run.Outputs = engine.FormatRunValues(run, asOutput)

	// Once formatted, a list with one item looks like a string, so tell the client which are lists.
	for _, v := range run.Values {
		if isList := strings.HasPrefix(v.JSON, "["); isList {
			view.Run.Lists = append(view.Run.Lists, v.Name)
		}
	}

	addStepOutputs(view, run)
}

// withoutOutput returns a copy of a run in which the values that can contain output say that they are hidden.
func withoutOutput(run *fleet.Run) *fleet.Run {
	shown := *run
	shown.Values = slices.Clone(run.Values)
	for i, v := range shown.Values {
		if scope.MayBeOutput(v) {
			shown.Values[i].JSON = strconv.Quote(fleet.HiddenOutput)
		}
	}
	return &shown
}

// addStepOutputs gives each step of a run the values that are stored as STEP.NAME.
func addStepOutputs(view *fleet.ExecutionView, run *fleet.Run) {
	// A step can run several times. The stored outputs belong to its latest run.
	seen := map[string]bool{}
	for i := range slices.Backward(view.Steps) {
		step := &view.Steps[i]
		hasOutputs := step.Status.Final() || step.Action == runbook.ActionLoop
		if !hasOutputs || seen[step.Task] {
			continue
		}
		seen[step.Task] = true

		asStepOutput := func(name string) (string, bool) { return strings.CutPrefix(name, step.Task+".") }
		step.Outputs = engine.FormatRunValues(run, asStepOutput)
	}
}

func awaitsApproval(v state.View, e *state.Execution) bool {
	_, approvers := raftfsm.Awaited(v, &e.Execution)
	return approvers != nil
}

// approvalView describes an execution's request for approval, or returns nil if it has none. If
// the request is waiting and the caller cannot answer it, Obstacle is the reason.
func approvalView(sc *scope.Scope, e *state.Execution, in engine.Input, detailed bool) *fleet.ApprovalView {
	view := engine.Approval(sc.Store.View, e, in, detailed)
	if view == nil || !view.Waiting {
		return view
	}

	err := raftfsm.MayAnswer(sc.Store.View, sc.By, &e.Execution, &view.Approvers, state.Present)
	if err == nil {
		return view
	}
	view.Obstacle = err.Error()
	redactSubject(sc, e, view)
	if sc.HidesRunValues(e) { // Subject has the run's values
		view.Subject = ""
	}
	if sc.All {
		return view
	}

	// Subject is the text that approvers review. It lists documents and hosts that the run's owner may
	// read, but this caller might not. Hide it unless the run is personal (it has the permissions of
	// the operator who started it) and the caller may read its values.
	readsValues := e.Personal() && raftfsm.ReadsValues(sc.Store.View, sc.By, &e.Execution)
	if !readsValues {
		view.Subject = ""
	}
	return view
}
