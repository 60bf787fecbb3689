package ssmwindows

// This file serves the operations on a window's tasks. A task is stored in two places. Everything that
// affects a run is in a fleet.WindowTask in the window's content. What only SSM clients need, such as a
// description or the exact form in which they sent the targets, is in an annotation: the taskNote.
//
// describeTask combines the two into SSM's form. An update overlays the request on that description,
// and setWindowTask splits the result again.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

const (
	typeRunCommand = "RUN_COMMAND"
	typeAutomation = "AUTOMATION"
)

func taskOperations() []call.Operation {
	return []call.Operation{
		{
			Name: "RegisterTaskWithMaintenanceWindow", Serve: call.Handle(registerWindowTask),
			Note: "Only `RUN_COMMAND` and `AUTOMATION`, without `{{ssm:...}}` in most parameter values, and without `CANCEL_TASK` for " +
				"patch installations. " +
				"`CANCEL_TASK` also stops running runbooks. " +
				"Offline hosts are skipped unless you set `TimeoutSeconds`. " +
				"An `AUTOMATION` task has targets exactly if one parameter is `{{RESOURCE_ID}}` or `{{TARGET_ID}}`. " + runspec.DestinationsNote,
		},
		{
			Name: "UpdateMaintenanceWindowTask", Serve: call.Handle(updateWindowTask),
			Note: "If the task's document is pinned, sending `TaskArn` or parameters pins it again. " +
				"Canaries, `RunAs` and fleet's other settings remain.",
		},
		{
			Name: "GetMaintenanceWindowTask", Serve: call.Handle(getWindowTask),
			Note: "A script is shown as `Fleet-RunShellScript`, and a patch task as `AWS-RunPatchBaseline`.",
		},
		{Name: "DescribeMaintenanceWindowTasks", Serve: call.Handle(describeWindowTasks)},
		{Name: "DeregisterTaskFromMaintenanceWindow", Serve: call.Handle(deregisterWindowTask)},
	}
}

// An ssmTask is a task as SSM describes it.
type ssmTask = model.GetMaintenanceWindowTaskResult

// taskNote is the annotation of a task.
type taskNote struct {
	windowPart
	ServiceRoleArn string             `json:",omitempty"`
	Targets        targeting.Spelling `json:",omitzero"`
	Action         taskAction         `json:",omitzero"`
	LoggingInfo    *model.LoggingInfo `json:",omitzero"`
}

func (w *storedWindow) taskIndex(id string) int {
	return slices.IndexFunc(w.Tasks, func(t fleet.WindowTask) bool { return window.TaskID(w.stored.Name, t.Name) == id })
}

func (w *storedWindow) describeTask(t *fleet.WindowTask) (*ssmTask, taskNote) {
	bare := taskNote{windowPart: windowPart{Name: t.Name}} // for a task that the gateway did not write
	note := shapes.ValueOr(objects.Annotation[*taskNote](w.stored, taskPrefix+t.Name), bare)
	d := &ssmTask{
		WindowId:       w.id(),
		WindowTaskId:   window.TaskID(w.stored.Name, t.Name),
		Name:           note.Name,
		Description:    note.Description,
		TaskType:       windowTaskType(t),
		ServiceRoleArn: note.ServiceRoleArn,
		Priority:       t.Priority,
		MaxConcurrency: t.MaxConcurrency,
		MaxErrors:      t.MaxErrors,
		CutoffBehavior: t.CutoffBehavior,
		LoggingInfo:    note.LoggingInfo,
	}

	// Anyone who can edit the window can write targets into the note. Ignore them for a task without
	// targets, or a later update could adopt them from this description.
	if !isTargetless(t) {
		d.Targets = note.Targets.Or(w.taskTargets(t))
	}
	describeAction(d, t, note.Action)
	return d, note
}

// setWindowTask changes t from the description old, which is empty for a new task, to the description
// to, and records its note in ch. Settings that SSM cannot express are preserved.
func setWindowTask(
	ctx context.Context, c *call.Call, w *storedWindow, ch *objects.Change, t *fleet.WindowTask, old, to *ssmTask, note taskNote,
) (err error) {
	// Determine this first, because the new action can change whether the task has targets.
	isNew := old.WindowTaskId == ""
	hadNoTargets := isNew || isTargetless(t)

	// The action is what the task runs: a document or runbook, and its parameters.
	requestSetsAction := c.Has("TaskArn") || c.Has("TaskParameters") || c.Has("TaskInvocationParameters")
	if requestSetsAction {
		note.Action, err = setAction(ctx, c, t, old, to)
		if err != nil {
			return err
		}
	}

	if isTargetless(t) { // it runs a runbook once, instead of once for each host
		t.Targets = nil
		err = dropRateControl(c, to)
	} else {
		err = setTaskTargets(ctx, c, w, t, old, to, hadNoTargets)
	}
	if err != nil {
		return err
	}

	t.Priority = to.Priority
	t.MaxConcurrency = to.MaxConcurrency
	t.MaxErrors = to.MaxErrors
	t.CutoffBehavior = to.CutoffBehavior
	c.Warn(taskNotes(t, to)...)

	note.Name = to.Name
	note.Description = to.Description
	note.ServiceRoleArn = to.ServiceRoleArn
	note.Targets = targeting.NewSpelling(to.Targets, w.taskTargets(t))
	note.LoggingInfo = to.LoggingInfo
	key := taskPrefix + t.Name
	ch.Annotations[key] = ch.EncodeAnnotation(key, note)
	return annotateTaskDestinations(ctx, c, ch, t, to)
}

// setTaskTargets updates the targets of a task that runs on hosts, and checks that it has rate control.
func setTaskTargets(
	ctx context.Context, c *call.Call, w *storedWindow, t *fleet.WindowTask, old, to *ssmTask, hadNoTargets bool,
) (err error) {
	// A resource group is copied into the task, so sending the same name again can select other hosts.
	namesGroup := c.Has("Targets") && targeting.UsesResourceGroup(to.Targets)
	targetsChanged := shapes.Encode(to.Targets) != shapes.Encode(old.Targets)
	if hadNoTargets || targetsChanged || namesGroup {
		t.Targets, err = resolveTaskTargets(ctx, c, w, to.Targets)
		if err != nil {
			return err
		}
	}

	// SSM requires MaxConcurrency and MaxErrors, but a task created with the fleet CLI may lack
	// them. Require them only if the task is gaining targets or had them set before.
	lacksConcurrency := to.MaxConcurrency == "" && (hadNoTargets || old.MaxConcurrency != "")
	lacksErrors := to.MaxErrors == "" && (hadNoTargets || old.MaxErrors != "")
	if lacksConcurrency || lacksErrors {
		return awsjson.Invalidf("a task with targets requires MaxConcurrency and MaxErrors")
	}
	return nil
}

// taskNotes returns the warnings about the options of t, which was translated from sent.
func taskNotes(t *fleet.WindowTask, sent *ssmTask) (notes []string) {
	if t.Runbook != "" && t.CutoffBehavior == fleet.CancelTask {
		notes = append(notes, "unlike in SSM, "+fleet.CancelTask+" stops running runbooks at the cutoff; "+
			"with "+fleet.ContinueTask+" they finish, and no new ones start")
	}
	if t.Runbook != "" && sent.LoggingInfo != nil {
		notes = append(notes, "LoggingInfo has no effect on a task that runs a runbook")
	}
	return notes
}

// taskDestinations returns where a task's output and notifications go. A bucket in the task's options
// takes precedence over LoggingInfo.
func taskDestinations(t *fleet.WindowTask, sent *ssmTask) notification.Destinations {
	d := shapes.Convert[notification.Destinations](runCommandOf(sent.TaskInvocationParameters))
	if l := sent.LoggingInfo; l != nil && t.Runbook == "" && d.OutputS3BucketName == "" {
		d.OutputS3BucketName, d.OutputS3KeyPrefix = l.S3BucketName, l.S3KeyPrefix
	}
	return d
}

func annotateTaskDestinations(ctx context.Context, c *call.Call, ch *objects.Change, t *fleet.WindowTask, to *ssmTask) error {
	const recurs = false // true only for associations, which hosts run on their own schedule
	destinations, err := runspec.DestinationsOf(ctx, c, taskDestinations(t, to), recurs)
	if err != nil {
		return err
	}
	ch.Annotate(notification.DestinationsKey(t.Name), destinations)
	return nil
}

func registerWindowTask(
	ctx context.Context, c *call.Call, req *model.RegisterTaskWithMaintenanceWindowRequest,
) (*model.RegisterTaskWithMaintenanceWindowResult, error) {
	if req.TaskType != typeRunCommand && req.TaskType != typeAutomation {
		return nil, awserr.Unsupported("the task type %s: use %s or %s", req.TaskType, typeRunCommand, typeAutomation)
	}

	result := new(model.RegisterTaskWithMaintenanceWindowResult)
	from := objects.OriginOf(c, req.ClientToken)
	err := editWindow(ctx, c, req.WindowId, func(w *storedWindow, ch *objects.Change) (err error) {
		result.WindowTaskId, err = w.addTask(ctx, c, ch, req, from)
		return err
	})
	return result, err
}

// addTask adds the task of req to the window and returns its ID. from identifies the request. For a
// retry, addTask changes nothing, and returns the ID from the first attempt.
func (w *storedWindow) addTask(
	ctx context.Context, c *call.Call, ch *objects.Change, req *model.RegisterTaskWithMaintenanceWindowRequest, from objects.Origin,
) (string, error) {
	names := operator.Map(w.Tasks, func(t fleet.WindowTask) string { return t.Name })
	existing, err := w.findEarlierRegistration(taskPrefix, names, from, window.MaxTasks)
	if err != nil {
		return "", err
	}
	if existing != "" {
		return window.TaskID(w.stored.Name, existing), nil
	}

	name := objects.FreeName(cmp.Or(req.Name, defaultTaskName(req.TaskArn)), names)
	w.Tasks = append(w.Tasks, fleet.WindowTask{Name: name})
	task := &w.Tasks[len(w.Tasks)-1]

	// A new task is filled in like an update, starting from an empty description.
	empty := new(ssmTask)
	requested := shapes.Convert[*ssmTask](req)
	note := taskNote{windowPart: windowPart{Origin: from}}
	err = setWindowTask(ctx, c, w, ch, task, empty, requested, note)
	return window.TaskID(w.stored.Name, name), err
}

// defaultTaskName names a task after its document, if that is a valid name for a task.
func defaultTaskName(taskArn string) string {
	name, _ := fleet.CutSelector(objects.Document.WithoutARN(taskArn))
	if window.CheckName(name) != nil {
		return "task"
	}
	return name
}

func updateWindowTask(
	ctx context.Context, c *call.Call, req *model.UpdateMaintenanceWindowTaskRequest,
) (*model.UpdateMaintenanceWindowTaskResult, error) {
	result := new(model.UpdateMaintenanceWindowTaskResult)
	err := editWindow(ctx, c, req.WindowId, func(w *storedWindow, ch *objects.Change) error {
		i := w.taskIndex(req.WindowTaskId)
		if i < 0 {
			return w.errNoSuch("task", req.WindowTaskId)
		}

		old, note := w.describeTask(&w.Tasks[i])
		to, err := taskAfterUpdate(c, req, old)
		if err != nil {
			return err
		}
		if err := setWindowTask(ctx, c, w, ch, &w.Tasks[i], old, to, note); err != nil {
			return err
		}
		*result = shapes.Convert[model.UpdateMaintenanceWindowTaskResult](to)
		return nil
	})
	return result, err
}

// taskAfterUpdate returns the description that results from applying req to old.
func taskAfterUpdate(c *call.Call, req *model.UpdateMaintenanceWindowTaskRequest, old *ssmTask) (*ssmTask, error) {
	// A request with Replace set clears the fields that it omits, so it must include these.
	requiredForReplace := "TaskArn Targets"
	if old.TaskType == typeAutomation {
		requiredForReplace = "TaskArn" // a runbook can run without targets
	}
	to, err := updatedWindowFields[*ssmTask](c, old, requiredForReplace)
	if err != nil {
		return nil, err
	}
	to.TaskType = old.TaskType

	// Parameters can be in TaskParameters or TaskInvocationParameters. If the request sets only
	// one of the two, clear the old parameters in the other.
	invocationParameters := parametersOf(to.TaskInvocationParameters) // points into to
	onlyTaskParameters := len(req.TaskParameters) > 0 && req.TaskInvocationParameters == nil
	onlyInvocationParameters := len(*invocationParameters) > 0 && req.TaskParameters == nil
	switch {
	case onlyTaskParameters:
		*invocationParameters = nil
	case onlyInvocationParameters:
		to.TaskParameters = nil
	}
	return to, nil
}

func deregisterWindowTask(
	ctx context.Context, c *call.Call, req *model.DeregisterTaskFromMaintenanceWindowRequest,
) (*model.DeregisterTaskFromMaintenanceWindowResult, error) {
	result := &model.DeregisterTaskFromMaintenanceWindowResult{WindowId: req.WindowId, WindowTaskId: req.WindowTaskId}
	return result, editWindow(ctx, c, req.WindowId, func(w *storedWindow, _ *objects.Change) error {
		i := w.taskIndex(req.WindowTaskId)
		if i < 0 {
			return w.errNoSuch("task", req.WindowTaskId)
		}
		w.Tasks = slices.Delete(w.Tasks, i, i+1)
		return nil
	})
}

func getWindowTask(ctx context.Context, c *call.Call, req *model.GetMaintenanceWindowTaskRequest) (*ssmTask, error) {
	w, err := findWindow(ctx, c, req.WindowId)
	if err != nil {
		return nil, err
	}
	i := w.taskIndex(req.WindowTaskId)
	if i < 0 {
		return nil, w.errNoSuch("task", req.WindowTaskId)
	}
	d, _ := w.describeTask(&w.Tasks[i])
	return d, nil
}

var windowTaskFilters = listing.Filters[model.MaintenanceWindowTask]{
	"WindowTaskId": func(t *model.MaintenanceWindowTask) []string { return []string{t.WindowTaskId} },
	"TaskArn":      func(t *model.MaintenanceWindowTask) []string { return []string{t.TaskArn} },
	"Priority":     func(t *model.MaintenanceWindowTask) []string { return []string{strconv.Itoa(t.Priority)} },
	"TaskType":     func(t *model.MaintenanceWindowTask) []string { return []string{t.Type} },
}

func describeWindowTasks(
	ctx context.Context, c *call.Call, req *model.DescribeMaintenanceWindowTasksRequest,
) (*model.DescribeMaintenanceWindowTasksResult, error) {
	w, err := findWindow(ctx, c, req.WindowId)
	if err != nil {
		return nil, err
	}

	all := operator.Map(w.Tasks, func(t fleet.WindowTask) model.MaintenanceWindowTask {
		d, _ := w.describeTask(&t)
		listed := shapes.Convert[model.MaintenanceWindowTask](d)
		listed.Type = d.TaskType
		return listed
	})
	sortKey := func(t *model.MaintenanceWindowTask) string {
		return fmt.Sprintf("%019d%s %s", t.Priority, t.Name, t.WindowTaskId)
	}
	all, next, err := listing.FilteredPage(c, all, windowTaskFilters, req.Filters, awsjson.Validation, sortKey)
	return &model.DescribeMaintenanceWindowTasksResult{Tasks: all, NextToken: next}, err
}
