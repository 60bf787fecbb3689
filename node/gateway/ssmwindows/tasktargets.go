package ssmwindows

// This file converts the targets of a maintenance window's task between fleet's format and SSM's.
// In SSM, a task either lists the IDs of targets that are registered with its window, or selects its
// own hosts. In fleet, a task refers to registered targets by name, and can mix both kinds.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// taskTargets converts a task's targets to SSM's format. SSM cannot express a union of
// selections, so they are separated by the key "fleet:or". targeting.SelectorOf rejects that key on
// purpose, so that the union is never read back as an intersection.
func (w *storedWindow) taskTargets(task *fleet.WindowTask) (all []ssm.Target) {
	var ids []string
	var union [][]ssm.Target
	for _, t := range w.explicitTargets(task) {
		if window.IsReference(&t) {
			ids = append(ids, window.TargetID(w.stored.Name, t.Name))
		} else if name := deregisteredName(t); name != "" && !slices.Contains(w.targetNames(), name) {
			// The target was deregistered, but the task still reports its ID.
			ids = append(ids, window.TargetID(w.stored.Name, name))
		} else {
			union = append(union, targeting.ToSSM(t))
		}
	}

	if ids != nil {
		all = []ssm.Target{{Key: targeting.WindowTargetsKey, Values: ids}}
	}
	for _, selection := range union {
		if all != nil {
			all = append(all, ssm.Target{Key: "fleet:or", Values: []string{"*"}})
		}
		all = append(all, selection...)
	}
	return all
}

// resolveTaskTargets is the reverse of taskTargets.
func resolveTaskTargets(ctx context.Context, c *call.Call, w *storedWindow, sent []ssm.Target) ([]fleet.WindowTarget, error) {
	references := 0
	for _, t := range sent {
		if t.Key == targeting.WindowTargetsKey {
			references++
		}
	}
	if references == len(sent) {
		return w.targetReferences(sent)
	}
	if references > 0 {
		return nil, awsjson.Invalidf("%s cannot be combined with other target keys", targeting.WindowTargetsKey)
	}

	// The task selects its own hosts.
	if objects.Annotation[bool](w.stored, windowRegisteredOnly) {
		return nil, awsjson.Invalidf(
			"the window does not allow unassociated targets: register a target and use %s, or set AllowUnassociatedTargets",
			targeting.WindowTargetsKey)
	}
	t, err := targeting.Resolve(ctx, c, slices.Clone(sent))
	return []fleet.WindowTarget{t}, err
}

// targetReferences converts the IDs of registered targets to references by name.
func (w *storedWindow) targetReferences(sent []ssm.Target) (all []fleet.WindowTarget, _ error) {
	for _, t := range sent {
		for _, id := range t.Values {
			i := w.targetIndex(id)
			if i < 0 { // avoid DoesNotExistException, which clients would read as a missing task
				return nil, awsjson.Invalidf("window %s has no target %.100q", w.id(), id)
			}
			all = append(all, fleet.WindowTarget{Name: w.Targets[i].Name})
		}
	}
	if len(all) == 0 {
		return nil, awsjson.Invalidf("a task that runs a command, or passes %s to a runbook, requires Targets", runspec.ResourcePlaceholder)
	}
	return all, nil
}
