package ssmwindows

// This file serves the operations on a maintenance window's targets. A target is a named selection of
// hosts, and the window's tasks refer to it by that name. Fields that only SSM clients need, such as a
// description, are stored beside the window in an annotation: the targetNote.
//
// In fleet, a task that lists no targets runs on all of the window's. In SSM, registering a target does
// not affect existing tasks. So each task gets an explicit list before a target is added or removed.

import (
	"cmp"
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/window"
)

const (
	windowInstances = "INSTANCE" // a ResourceType

	// windowDeregistered is the label in a task's reference to a deregistered target.
	windowDeregistered = "deregistered-target"
)

func targetOperations() []call.Operation {
	return []call.Operation{
		{
			Name: "RegisterTargetWithMaintenanceWindow", Serve: call.Handle(registerWindowTarget),
			Note: "A resource group is a saved target. It is copied, so update the window's target to apply later changes to it.",
		},
		{Name: "UpdateMaintenanceWindowTarget", Serve: call.Handle(updateWindowTarget)},
		{Name: "DescribeMaintenanceWindowTargets", Serve: call.Handle(describeWindowTargets)},
		{
			Name: "DeregisterTargetFromMaintenanceWindow", Serve: call.Handle(deregisterWindowTarget),
			Note: "Tasks keep the ID, which then selects no hosts. A task without hosts fails.",
		},
	}
}

// targetNote is the annotation of a target.
type targetNote struct {
	windowPart
	OwnerInformation string             `json:",omitempty"`
	ResourceType     string             `json:",omitempty"`
	Targets          targeting.Spelling `json:",omitzero"`
}

func (w *storedWindow) targetIndex(id string) int {
	return slices.IndexFunc(w.Targets, func(t fleet.WindowTarget) bool { return window.TargetID(w.stored.Name, t.Name) == id })
}

func (w *storedWindow) targetNames() []string {
	return operator.Map(w.Targets, func(t fleet.WindowTarget) string { return t.Name })
}

// freeTargetName returns a name that no target has and that no task refers to.
func (w *storedWindow) freeTargetName(wanted string) string {
	taken := w.targetNames()
	for _, task := range w.Tasks {
		for _, t := range task.Targets {
			taken = append(taken, t.Name, deregisteredName(t))
		}
	}
	return objects.FreeName(cmp.Or(wanted, "target"), taken)
}

// deregisteredTarget returns the replacement for a task's reference to a target that is removed. Simply
// deleting the reference could leave the task without targets, which means all of them. The replacement
// selects no hosts, because it both requires and excludes one label. That label's value keeps the name,
// so that the task can still report the target's ID.
func deregisteredTarget(name string) fleet.WindowTarget {
	return fleet.WindowTarget{
		Labels:  []fleet.LabelFilter{{Key: windowDeregistered, Values: []string{name}}},
		Without: []fleet.LabelFilter{{Key: windowDeregistered}},
	}
}

// deregisteredName is the reverse of deregisteredTarget. It returns "" for any other target.
func deregisteredName(t fleet.WindowTarget) string {
	if len(t.Labels) != 1 || len(t.Labels[0].Values) != 1 {
		return ""
	}
	name := t.Labels[0].Values[0]
	if shapes.Encode(t) != shapes.Encode(deregisteredTarget(name)) {
		return ""
	}
	return name
}

// explicitTargets returns a task's targets, or references to all of the window's if it has none.
func (w *storedWindow) explicitTargets(task *fleet.WindowTask) []fleet.WindowTarget {
	if len(task.Targets) > 0 || isTargetless(task) {
		return task.Targets
	}
	return operator.Map(w.targetNames(), func(name string) fleet.WindowTarget { return fleet.WindowTarget{Name: name} })
}

// makeTaskTargetsExplicit stores the list of each task's targets, so that changing the window's targets
// does not change where existing tasks run.
func (w *storedWindow) makeTaskTargetsExplicit() {
	for i := range w.Tasks {
		w.Tasks[i].Targets = w.explicitTargets(&w.Tasks[i])
	}
}

func (w *storedWindow) describeTarget(t fleet.WindowTarget) (model.MaintenanceWindowTarget, targetNote) {
	bare := targetNote{windowPart: windowPart{Name: t.Name}} // for a target that the gateway did not write
	note := shapes.ValueOr(objects.Annotation[*targetNote](w.stored, targetPrefix+t.Name), bare)
	return model.MaintenanceWindowTarget{
		WindowId:         w.id(),
		WindowTargetId:   window.TargetID(w.stored.Name, t.Name),
		Name:             note.Name,
		Description:      note.Description,
		OwnerInformation: note.OwnerInformation,
		ResourceType:     cmp.Or(note.ResourceType, windowInstances),
		Targets:          note.Targets.Or(targeting.ToSSM(t)),
	}, note
}

// annotateWindowTarget stores what SSM has for a target and fleet lacks.
func annotateWindowTarget(ch *objects.Change, t fleet.WindowTarget, to model.MaintenanceWindowTarget, part windowPart) {
	part.Name, part.Description = to.Name, to.Description
	key := targetPrefix + t.Name
	ch.Annotations[key] = ch.EncodeAnnotation(key, targetNote{
		windowPart:       part,
		OwnerInformation: to.OwnerInformation,
		ResourceType:     to.ResourceType,
		Targets:          targeting.NewSpelling(to.Targets, targeting.ToSSM(t)),
	})
}

func registerWindowTarget(
	ctx context.Context, c *call.Call, req *model.RegisterTargetWithMaintenanceWindowRequest,
) (*model.RegisterTargetWithMaintenanceWindowResult, error) {
	t, err := targeting.Resolve(ctx, c, req.Targets)
	if err != nil {
		return nil, windowError(err)
	}

	wantsGroup := req.ResourceType != windowInstances
	if wantsGroup != targeting.UsesResourceGroup(req.Targets) {
		c.Report("ResourceType has no effect: it does not match the keys of Targets, which determine the type")
	}

	result := new(model.RegisterTargetWithMaintenanceWindowResult)
	from := objects.OriginOf(c, req.ClientToken)
	err = editWindow(ctx, c, req.WindowId, func(w *storedWindow, ch *objects.Change) error {
		name, err := w.addTarget(ch, t, req, from)
		if err != nil {
			return err
		}
		result.WindowTargetId = window.TargetID(w.stored.Name, name)
		return nil
	})
	return result, err
}

// addTarget adds t, the resolved targets of req, to the window and returns its name. from identifies the
// request. For a retry, addTarget changes nothing, and returns the name that the first attempt chose.
func (w *storedWindow) addTarget(
	ch *objects.Change, t fleet.WindowTarget, req *model.RegisterTargetWithMaintenanceWindowRequest, from objects.Origin,
) (string, error) {
	existing, err := w.findEarlierRegistration(targetPrefix, w.targetNames(), from, window.MaxTargets)
	if err != nil {
		return "", err
	}
	if existing != "" {
		// The stored target must still be what this retry would register.
		t.Name = existing
		isSame := func(stored fleet.WindowTarget) bool { return shapes.Encode(stored) == shapes.Encode(t) }
		if !slices.ContainsFunc(w.Targets, isSame) {
			return "", objects.ErrTokenMismatch
		}
		return existing, nil
	}

	w.makeTaskTargetsExplicit()
	t.Name = w.freeTargetName(req.Name)
	w.Targets = append(w.Targets, t)
	annotateWindowTarget(ch, t, shapes.Convert[model.MaintenanceWindowTarget](req), windowPart{Origin: from})
	return t.Name, nil
}

func updateWindowTarget(
	ctx context.Context, c *call.Call, req *model.UpdateMaintenanceWindowTargetRequest,
) (*model.UpdateMaintenanceWindowTargetResult, error) {
	result := new(model.UpdateMaintenanceWindowTargetResult)
	err := editWindow(ctx, c, req.WindowId, func(w *storedWindow, ch *objects.Change) error {
		i := w.targetIndex(req.WindowTargetId)
		if i < 0 {
			return w.errNoSuch("target", req.WindowTargetId)
		}
		old, note := w.describeTarget(w.Targets[i])
		const requiredForReplace = "Targets"
		to, err := updatedWindowFields[model.MaintenanceWindowTarget](c, old, requiredForReplace)
		if err != nil {
			return err
		}

		// A resource group is copied into the window, so sending the same name again can select other hosts.
		targetsChanged := shapes.Encode(to.Targets) != shapes.Encode(old.Targets)
		if targetsChanged || targeting.UsesResourceGroup(req.Targets) {
			t, err := targeting.Resolve(ctx, c, to.Targets)
			if err != nil {
				return err
			}
			t.Name = w.Targets[i].Name
			w.Targets[i] = t
		}

		to.ResourceType = old.ResourceType
		annotateWindowTarget(ch, w.Targets[i], to, note.windowPart)
		*result = shapes.Convert[model.UpdateMaintenanceWindowTargetResult](to)
		return nil
	})
	return result, err
}

func deregisterWindowTarget(
	ctx context.Context, c *call.Call, req *model.DeregisterTargetFromMaintenanceWindowRequest,
) (*model.DeregisterTargetFromMaintenanceWindowResult, error) {
	failIfUsed := shapes.ValueOr(req.Safe, false)
	err := editWindow(ctx, c, req.WindowId, func(w *storedWindow, _ *objects.Change) error {
		return w.removeTarget(req.WindowTargetId, failIfUsed)
	})
	return &model.DeregisterTargetFromMaintenanceWindowResult{WindowId: req.WindowId, WindowTargetId: req.WindowTargetId}, err
}

// removeTarget removes a target from the window, and makes the tasks' references to it select no hosts.
func (w *storedWindow) removeTarget(id string, failIfUsed bool) error {
	i := w.targetIndex(id)
	if i < 0 {
		return w.errNoSuch("target", id)
	}
	name := w.Targets[i].Name

	w.makeTaskTargetsExplicit()
	for _, task := range w.Tasks {
		for j, reference := range task.Targets {
			if reference.Name != name {
				continue
			}
			if failIfUsed {
				return awsjson.Errorf(targetInUse, "task %s uses the target", window.TaskID(w.stored.Name, task.Name))
			}
			task.Targets[j] = deregisteredTarget(name)
		}
	}
	w.Targets = slices.Delete(w.Targets, i, i+1)
	return nil
}

var windowTargetFilters = listing.Filters[model.MaintenanceWindowTarget]{
	"Type":             func(t *model.MaintenanceWindowTarget) []string { return []string{t.ResourceType} },
	"WindowTargetId":   func(t *model.MaintenanceWindowTarget) []string { return []string{t.WindowTargetId} },
	"OwnerInformation": func(t *model.MaintenanceWindowTarget) []string { return []string{t.OwnerInformation} },
}

func describeWindowTargets(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowTargetsRequest,
) (*model.DescribeMaintenanceWindowTargetsResult, error) {
	w, err := findWindow(ctx, c, req.WindowId)
	if err != nil {
		return nil, err
	}

	all := operator.Map(w.Targets, func(t fleet.WindowTarget) model.MaintenanceWindowTarget {
		d, _ := w.describeTarget(t)
		return d
	})
	sortKey := func(t *model.MaintenanceWindowTarget) string { return t.Name + " " + t.WindowTargetId }
	all, next, err := listing.FilteredPage(c, all, windowTargetFilters, req.Filters, awsjson.Validation, sortKey)
	return &model.DescribeMaintenanceWindowTargetsResult{Targets: all, NextToken: next}, err
}
