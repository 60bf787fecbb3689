package ssmimport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/ssmwindows"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/folder"
)

const nextEditWindow = "add a replacement to the window's file (docs/automate/maintenance-windows.md)"

// omittedTaskFields have no place in a window's file.
var omittedTaskFields = []string{
	"AlarmConfiguration",
	"LoggingInfo",
	"TaskInvocationParameters.RunCommand.OutputS3BucketName",
	"TaskInvocationParameters.RunCommand.NotificationConfig",
	"TaskInvocationParameters.RunCommand.CloudWatchOutputConfig",
	"TaskInvocationParameters.RunCommand.DocumentHash",
}

type exportedTask = model.GetMaintenanceWindowTaskResult

type exportedWindow struct {
	name    string
	details []byte // from get-maintenance-window
	targets map[string]model.MaintenanceWindowTarget
	tasks   map[string]*exportedTask // one that was only listed has no TaskType
}

func (w *exportedWindow) task(id string) *exportedTask { return entry(w.tasks, id) }

func (a *Account) convertWindows() {
	for _, id := range sortedKeys(a.windows) {
		exported := a.windows[id]
		exported.name = cmp.Or(exported.name, id, "window")
		if exported.details == nil {
			a.skipUnexported("the window "+exported.name, "get-maintenance-window")
			continue
		}
		file, err := folder.ParseWindowFile(exported.details)
		if err != nil {
			a.skip(nextCorrect, "the window %s: %v", exported.name, err)
			continue
		}

		targetNames := a.addTargets(&file.Window, exported)
		a.addTasks(&file.Window, exported, targetNames)
		switch {
		case len(exported.tasks) == 0:
			a.warn(nextImport("get-maintenance-window-task"), "the export has no tasks for the window %s", exported.name)
		case len(file.Window.Tasks) < len(exported.tasks):
			// The other tasks may depend on the missing one, which could drain or back up their hosts.
			file.Paused = true
			a.warn("complete its file, and then remove Paused", "the window %s is paused, because it lacks a task", exported.name)
		}

		file.Name = "" // the file's name states it
		a.into.AddConverted(fleet.WindowType, a.uniqueName(fleet.WindowType, exported.name), file.Format())
	}
}

// addTargets adds the exported targets to w, and returns their names by AWS's ID.
func (a *Account) addTargets(w *fleet.Window, exported *exportedWindow) map[string]string {
	names := map[string]string{}
	for _, id := range sortedKeys(exported.targets) {
		registered := exported.targets[id]
		what := fmt.Sprintf("the target %s of the window %s", cmp.Or(registered.Name, id), exported.name)
		target, err := targeting.FromSSM(registered.Targets)
		if err != nil {
			a.skip(nextEditWindow, "%s: %v", what, err)
			continue
		}

		taken := slices.Collect(maps.Values(names))
		target.Name = objects.FreeName(cmp.Or(registered.Name, "target"), taken)
		names[id] = target.Name
		w.Targets = append(w.Targets, target)
		a.warnOfNamedHosts(what, target)
	}
	return names
}

func (a *Account) addTasks(w *fleet.Window, exported *exportedWindow, targetNames map[string]string) {
	var taken []string
	for _, id := range sortedKeys(exported.tasks) {
		registered := exported.tasks[id]
		what := fmt.Sprintf("the task %s of the window %s", cmp.Or(registered.Name, id), exported.name)
		if registered.TaskType == "" {
			a.skipUnexported(what, "get-maintenance-window-task")
			continue
		}
		task, err := a.convertTask(what, registered, targetNames)
		if err != nil {
			a.skip(nextEditWindow, "%s: %v", what, err)
			continue
		}

		task.Name = objects.FreeName(task.Name, taken)
		taken = append(taken, task.Name)
		w.Tasks = append(w.Tasks, *task)
		a.warnOfNamedHosts(what, task.Targets...)
		a.skipFields(what, registered, omittedTaskFields)
	}
}

func (a *Account) convertTask(what string, exported *exportedTask, targetNames map[string]string) (*fleet.WindowTask, error) {
	task, err := ssmwindows.ConvertTask(exported, targetNames)
	if err != nil {
		return nil, err
	}
	if err := a.adoptDocument(what, &task.Document); err != nil {
		return nil, err
	}
	if err := a.adoptDocument(what, &task.Runbook); err != nil {
		return nil, err
	}
	return task, nil
}
