package engine

// This file adds the steps of a runbook to a plan: the commands, hosts and definitions that approvers
// review (plan.go). It follows the runbooks that those steps start, which are called child runs.
//
// A step often cannot be evaluated yet, for example because it uses an earlier step's output. So errors
// do not stop the planning. planCommand lists the step with whatever is known, and shows the error
// beside it. Its task and its targets are nil if they are unknown.
//
// Evaluating a step records the definitions that it reads in r.uses. addUses moves them to the plan.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

// planRunbook adds the commands and definitions of a run and its children. prefix is empty for the
// top-level run, and "deploy/" for a child that its step deploy starts.
func (r *runbookRun) planRunbook(p *plan, prefix string) {
	reachable := r.reachableSteps()
	scope := r.fixedScope(reachable)
	for _, s := range reachable {
		if s.Action == runbook.ActionAPI || s.Action == runbook.ActionTags {
			r.planLabels(p, prefix+s.Name, s, scope)
		}
		if s.Inputs["Api"] == runbook.PutParameter {
			r.planParameter(p, prefix+s.Name, s, scope)
		}
		startsWork := s.SendsCommand() || s.Action == runbook.ActionRunbook
		if startsWork && len(p.Commands) <= maxPlanned {
			r.planStep(p, prefix, s, scope)
		}
	}
}

// planStep adds a step that sends a command or starts child runs.
func (r *runbookRun) planStep(p *plan, prefix string, s *runbook.Step, scope runbook.Scope) {
	r.planReference(p, s.Reference(scope)) // even if other inputs are not known yet

	var targets []fleet.WindowTarget
	target, targetErr := r.targetOf(s, scope)
	if target != nil {
		targets = []fleet.WindowTarget{*target}
	}
	p.addUses(r.run) // now, because binding resets r.uses

	if s.Action == runbook.ActionRunbook {
		r.planChild(p, prefix, s, scope, targets, targetErr)
		return
	}

	var task *fleet.WindowTask
	command, _, bindErr := r.bindStep(s, scope) // may return the command despite an error
	if command != nil {
		task = &command.Task
		if s.Action != runbook.ActionCommand {
			// Omit the parameters, which are only an internal encoding of the step.
			task = &fleet.WindowTask{Document: s.Action, RunAs: command.Task.RunAs}
		}
	}
	r.planCommand(p, prefix+s.Name, task, targets, cmp.Or(bindErr, targetErr))
}

// planReference adds a document or runbook to the plan. For a runbook, it also adds the documents
// and runbooks that its steps use when all parameters have their default values.
func (r *runbookRun) planReference(p *plan, ref runbook.Reference) {
	if ref.Name == "" || len(p.uses) > maxPlanned {
		return
	}

	// Stopping at a runbook that is already planned ends the recursion between runbooks that refer
	// to each other.
	version, added, err := r.addReferenceToPlan(p, ref)
	if err != nil || !added || ref.Type != fleet.RunbookType {
		return
	}

	book, err := Runbook(r.View, version)
	if err != nil {
		return
	}
	name, _ := fleet.CutSelector(ref.Name)
	e := fleet.Execution{Name: name, Run: r.e.Run, Approved: r.e.Approved}
	child := newRunbookRun(&run{View: r.View, owner: r.owner, e: e}).withBook(book, version)
	for _, nested := range book.References() {
		child.planReference(p, nested)
	}
}

// addReferenceToPlan resolves ref, and adds its version to the plan. added is false if the plan did not grow.
func (r *runbookRun) addReferenceToPlan(p *plan, ref runbook.Reference) (version *fleet.DefinitionVersion, added bool, err error) {
	p.addUses(r.run) // so that earlier reads are not counted below
	usesBefore := len(p.uses)

	version, err = r.resolveReference(ref)
	p.addUses(r.run)
	return version, len(p.uses) > usesBefore, err
}

// planLabels adds a step that changes labels, because those can grant access.
func (r *runbookRun) planLabels(p *plan, step string, s *runbook.Step, scope runbook.Scope) {
	api, request, inputErr := s.Call(scope)
	if inputErr != nil { // the inputs may not be known yet, but a literal Api still identifies a label change
		api, _ = s.Inputs["Api"].(string)
	}
	if api != runbook.AddTags && api != runbook.RemoveTags && s.Action != runbook.ActionTags {
		return
	}

	req, hosts, requestErr := r.labelChange(request.Data)
	if unknown := cmp.Or(inputErr, requestErr); unknown != nil {
		r.planCommand(p, step, nil, nil, unknown)
		return
	}

	labels := req.TagKeys
	for _, t := range req.Tags {
		labels = append(labels, t.Key+"="+t.Value)
	}
	task := &fleet.WindowTask{Document: api, Parameters: map[string][]string{"Labels": labels}}
	r.planCommand(p, step, task, []fleet.WindowTarget{{InstanceIds: hosts}}, nil)
}

// resolveReference resolves a document or runbook that a step names. It returns nil for a built-in one.
func (r *runbookRun) resolveReference(ref runbook.Reference) (*fleet.DefinitionVersion, error) {
	if ref.Type == fleet.RunbookType {
		_, version, err := r.childRunbook(ref.Name)
		return version, err
	}
	name := document.NameOf(ref.Name)
	if definition.BuiltIn(name) {
		return nil, nil
	}
	view, err := r.findReadableDefinition(entry.DocumentType, name)
	if err != nil {
		return nil, err
	}
	return r.Definition(entry.DocumentType, view.Name).Version(view.Version), nil
}

// planChild adds a step that starts child runs, and the steps of their runbook. targetErr is the
// reason why targets could not be determined.
func (r *runbookRun) planChild(
	p *plan, prefix string, s *runbook.Step, scope runbook.Scope, targets []fleet.WindowTarget, targetErr error,
) {
	stepName := prefix + s.Name
	inputs, err := s.Child(scope)
	if err != nil {
		r.planCommand(p, stepName, nil, targets, err)
		return
	}
	task := &fleet.WindowTask{Runbook: inputs.Runbook, Parameters: combinedParameters(inputs)}

	var hosts []*fleet.Node
	if targets != nil {
		hosts = r.selectHosts(targets, anyCommand)
	}
	children, err := r.describeChildRuns(inputs, hosts)
	if err != nil {
		r.planCommand(p, stepName, task, targets, cmp.Or(targetErr, err))
		return
	}

	r.planCommand(p, stepName, task, targets, targetErr)
	if children.Count > 1 {
		planned := p.lastCommand()
		planned.MaxConcurrency = fmt.Sprint(children.Parallel)
		planned.MaxErrors = fmt.Sprint(children.MaxErrors)
	}

	if r.e.Run.Depth < runbook.MaxNesting {
		child := r.newSampleChild(inputs, children)
		child.planRunbook(p, stepName+"/")
	}
}

// combinedParameters returns, for each parameter, the values of all child runs together.
func combinedParameters(inputs *runbook.Child) map[string][]string {
	combined := map[string][]string{}
	sets := append([]map[string]runbook.Value{inputs.Parameters}, inputs.Each...)
	for _, values := range sets {
		for name, v := range values {
			combined[name] = append(combined[name], v.Texts()...)
		}
	}
	return combined
}

// newSampleChild returns a run that represents all child runs of a step. It is the first of them,
// with only the values that they share.
func (r *runbookRun) newSampleChild(inputs *runbook.Child, children *fleet.Children) *runbookRun {
	const firstChild = 0
	child := r.newChildRun(len(r.e.Steps), children, firstChild).runbookRun
	child.sample = true
	child.e.Approved = r.e.Approved
	child.e.Run.Values = slices.DeleteFunc(child.e.Run.Values, func(v fleet.RunValue) bool {
		return variesByChild(inputs, child.book, v.Name)
	})
	return child
}

// variesByChild reports whether a parameter of book can differ between the runs that c describes.
func variesByChild(c *runbook.Child, book *runbook.Runbook, name string) bool {
	if name == c.TargetParameter {
		return true
	}
	for _, each := range c.Each {
		if _, given := each[name]; given {
			return true
		}
	}
	if _, given := c.Parameters[name]; given {
		return false
	}

	// A default that refers to other values is evaluated in each run.
	return strings.Contains(fmt.Sprint(book.Parameters[name].Default), "{{")
}
