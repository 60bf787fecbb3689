package engine

// Approvers review what the rest of a runbook's run would do (plan.go). They must not be shown a value
// that can still change after their approval. This file finds the steps that can still start, and from
// them the values that are already final.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

var errLater = fleet.Errorf(fleet.NotFound, "it is known only when the step starts")

// fixedScope returns a scope with only the values that can no longer change, given the steps
// that can still start.
func (r *runbookRun) fixedScope(reachable []*runbook.Step) runbook.Scope {
	return func(name string) (runbook.Value, error) {
		if r.mayChange(name, reachable) {
			return runbook.Value{}, errLater
		}
		const noTime = 0 // only the date variables need one, and they may change
		return r.lookUp(name, noTime)
	}
}

// mayChange reports whether a named value can be different by the time that a step reads it.
// Names look like "Version" (a parameter), "build.Output" (a step's output) or "global:DATE".
func (r *runbookRun) mayChange(name string, reachable []*runbook.Step) bool {
	step, _, isOutput := strings.Cut(name, ".")
	switch {
	case isOutput && slices.Contains(reachable, r.book.Step(step)):
		return true
	case strings.HasPrefix(name, "variable:"), strings.HasPrefix(name, "global:DATE"):
		return true
	case !r.sample:
		return false
	case name == "automation:EXECUTION_ID":
		return true
	}

	// r is a sample: one child run that represents all those of a step. newSampleChild removed the
	// parameters that differ between them, so a missing parameter can have any value.
	_, found := r.value(name)
	hasNamespace := strings.Contains(name, ":")
	return !found && !hasNamespace
}

// reachableSteps returns the steps that can still start, in the order of the file.
func (r *runbookRun) reachableSteps() []*runbook.Step {
	from := r.book.Steps[0]
	if n := len(r.e.Steps); n > 0 {
		from = r.book.Step(r.e.Steps[n-1].Task)
	}

	found := map[*runbook.Step]bool{}
	r.markReachable(from, found)

	reachable := make([]*runbook.Step, 0, len(found))
	for _, s := range r.book.Steps {
		if found[s] {
			reachable = append(reachable, s)
		}
	}
	return reachable
}

// markReachable adds s, which may be nil, and all steps that can follow it to found.
func (r *runbookRun) markReachable(s *runbook.Step, found map[*runbook.Step]bool) {
	if s == nil || found[s] {
		return
	}
	found[s] = true
	for _, next := range r.successors(s) {
		r.markReachable(next, found)
	}
}

// successors returns the steps that can directly follow s. Some may be nil.
func (r *runbookRun) successors(s *runbook.Step) []*runbook.Step {
	if s.Action != runbook.ActionBranch {
		return []*runbook.Step{s.Next, s.OnFailure, s.OnCancel, s.Loop, s.Body}
	}

	// A branch names its possible next steps in its inputs.
	var next []*runbook.Step
	for _, to := range r.book.Steps {
		if to == s.Next || mentions(s.Inputs, to.Name) {
			next = append(next, to)
		}
	}
	return append(next, s.OnFailure, s.OnCancel, s.Loop)
}

// mentions reports whether a text is among the values of a tree.
func mentions(tree any, text string) bool {
	switch tree := tree.(type) {
	case map[string]any:
		return mentions(slices.Collect(maps.Values(tree)), text)
	case []any:
		return slices.ContainsFunc(tree, func(v any) bool { return mentions(v, text) })
	}
	return tree == text
}
