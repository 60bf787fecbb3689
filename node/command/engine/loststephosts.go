package engine

// Like a window's task (losthosts.go), each step of a runbook selects its hosts when it starts. This
// file finds the hosts that drop out between two steps.

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/runbook"
)

// hostsLostBetweenSteps returns the hosts that got a step, but not the next one with the same targets.
// If the runbook changes labels in between, only the hosts that were removed count.
func (r *runbookRun) hostsLostBetweenSteps() (lost []fleet.NodeID) {
	if r.book == nil {
		return nil
	}

	previous := map[string]int{} // by targets, the last step that had them
	for i, step := range r.e.Steps {
		targets, fixed := r.fixedTargets(r.book.Step(step.Task))
		if !fixed || !triedAllHosts(&step) {
			continue
		}
		before, found := previous[targets]
		previous[targets] = i
		if !found {
			continue
		}

		gotThis := r.hostsOfStep(i)
		relabels := r.changesLabels(&r.e, before, i)
		for id := range r.hostsOfStep(before) {
			if !gotThis[id] && (!relabels || r.Node(id) == nil) {
				lost = append(lost, id)
			}
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// triedAllHosts reports whether a step has a command or child run for each host that it selected.
func triedAllHosts(step *fleet.ExecutionStep) bool {
	return step.Command != "" || (step.Children != nil && step.Counts.NotStarted == 0)
}

var errMayChange = errors.New("its value can change during the run")

// fixedTargets encodes the targets of a step, for comparison. fixed is false if they depend on more
// than the run's parameters, or if they name hosts: a step fails by itself if one of those is gone.
func (r *runbookRun) fixedTargets(s *runbook.Step) (targets string, fixed bool) {
	if s == nil || (s.Action != runbook.ActionCommand && s.Action != runbook.ActionRunbook) {
		return "", false
	}

	hosts, err := s.Hosts(func(name string) (runbook.Value, error) {
		value, found := r.value(name)
		if !found || strings.ContainsAny(name, ".:") { // as in step.Output and variable:name
			return runbook.Value{}, errMayChange
		}
		return value, nil
	})
	if err != nil || hosts == nil || len(hosts.Nodes) > 0 {
		return "", false
	}

	encoded, _ := json.Marshal(hosts) // cannot fail: it has only strings and a bool
	return string(encoded), true
}

// changesLabels reports whether a step in e.Steps[from:to], or one of its child runs, sets or removes labels.
func (r *runbookRun) changesLabels(e *fleet.Execution, from, to int) bool {
	for i := from; i < to; i++ {
		if r.isLabelStep(e, &e.Steps[i]) {
			return true
		}
		for child := range childrenOf(r.View, e, i) {
			if r.changesLabels(&child.Execution, 0, len(child.Steps)) {
				return true
			}
		}
	}
	return false
}

// isLabelStep reports whether a step of e may have changed labels. That includes an API call whose name
// is no longer known.
func (r *runbookRun) isLabelStep(e *fleet.Execution, step *fleet.ExecutionStep) bool {
	if step.FullAction() != runbook.ActionAPI {
		return step.FullAction() == runbook.ActionTags
	}

	version := r.SourceOf(e)
	if version == nil {
		return true
	}
	book, err := Runbook(r.View, version)
	if err != nil || book.Step(step.Task) == nil {
		return true
	}
	api, _ := book.Step(step.Task).Inputs["Api"].(string)
	return api == "" || api == runbook.AddTags || api == runbook.RemoveTags || strings.Contains(api, "{{")
}

// markLostBetweenSteps is the part of reportShortfalls that is specific to runbooks.
func (r *runbookRun) markLostBetweenSteps(hosts outcomes) (notes []string) {
	return []string{hosts.mark(r.hostsLostBetweenSteps(), notStarted, "%s left the targets between two steps")}
}
