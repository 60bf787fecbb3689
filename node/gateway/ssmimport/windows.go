package ssmimport

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmwindows"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

const nextEditWindow = "add a replacement to the window's file (docs/automate/maintenance-windows.md)"

type exportedTask = model.GetMaintenanceWindowTaskResult

type exportedWindow struct {
	name    string
	details []byte // from get-maintenance-window
	targets map[string]model.MaintenanceWindowTarget
	tasks   map[string]*exportedTask // one that was only listed has no TaskType

	nextRun string    // its NextExecutionTime, which a disabled window lacks
	lastRun timestamp // may be 0
}

func (w *exportedWindow) task(id string) *exportedTask { return entry(w.tasks, id) }

// A windowConversion builds the file of one window.
type windowConversion struct {
	*Account
	exported *exportedWindow
	file     *folder.WindowFile
	about    string // its title

	targetNames map[string]string // by AWS's ID
}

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

		timeErr := file.KeepNextRun(exported.nextRun)
		if _, err := window.CalendarOf(&file.Window, a.now); err != nil {
			a.skip("if it should still run, give it a future time in AWS", "the window %s would never run: %v", exported.name, err)
			continue
		}

		name := a.uniqueName(fleet.WindowType, id, exported.name)
		c := &windowConversion{Account: a, exported: exported, file: file, about: title(fleet.WindowType, name), targetNames: map[string]string{}}
		if err := errors.Join(timeErr, c.keepRate()); err != nil {
			a.differs(c.about, "set Schedule or StartDate in its file", err.Error())
		}
		c.addTargets()
		c.addTasks()

		file.Name = "" // the file's name states it
		a.into.AddConverted(fleet.WindowType, name, file.Format())
	}
}

// keepRate makes a rate(...) without a next run count from its last one.
func (c *windowConversion) keepRate() error {
	if !c.file.HasFloatingRate() {
		return nil
	}
	if c.exported.lastRun == 0 {
		return errors.New("the export has neither its next run nor its last, so its rate counts from when you apply it")
	}

	// A run starts a few seconds after it is due.
	c.file.Window.StartDate = c.exported.lastRun.Time().Truncate(time.Minute).Format(time.RFC3339)
	return nil
}

func (c *windowConversion) addTargets() {
	for _, id := range sortedKeys(c.exported.targets) {
		registered := c.exported.targets[id]
		target, err := targeting.FromSSM(registered.Targets)
		if err != nil {
			c.skip(nextEditWindow, "the target %s of the window %s: %v", cmp.Or(registered.Name, id), c.exported.name, err)
			continue
		}

		taken := slices.Collect(maps.Values(c.targetNames))
		target.Name = objects.FreeName(cmp.Or(registered.Name, "target"), taken)
		c.targetNames[id] = target.Name
		c.file.Window.Targets = append(c.file.Window.Targets, target)
		c.differs(c.about, "", prefixed("target "+target.Name+": ", fieldNotes("RegisterTargetWithMaintenanceWindow", registered))...)
	}
}

func (c *windowConversion) addTasks() {
	for _, id := range sortedKeys(c.exported.tasks) {
		registered := c.exported.tasks[id]
		what := fmt.Sprintf("the task %s of the window %s", cmp.Or(registered.Name, id), c.exported.name)
		if registered.TaskType == "" {
			c.skipUnexported(what, "get-maintenance-window-task")
		} else if err := c.addTask(registered); err != nil {
			c.skip(hintOr(err, nextEditWindow), "%s: %v", what, err)
		}
	}

	switch {
	case len(c.exported.tasks) == 0:
		c.differs(c.about, nextImport("get-maintenance-window-task"), "the export has no tasks for it")
	case len(c.file.Window.Tasks) < len(c.exported.tasks):
		// The other tasks may depend on the missing one, which could drain or back up their hosts.
		c.file.Paused = true
		c.differs(c.about, "complete its file, and then remove Paused", "it is paused, because it lacks a task")
	}
}

func (c *windowConversion) addTask(registered *exportedTask) error {
	converted, err := ssmwindows.ConvertTask(registered, c.targetNames)
	if err != nil {
		return err
	}
	task := converted.Task
	if err := c.adoptTask(&task.Document, &task.Runbook); err != nil {
		return err
	}

	var taken []string
	for _, earlier := range c.file.Window.Tasks {
		taken = append(taken, earlier.Name)
	}
	task.Name = objects.FreeName(task.Name, taken)
	c.file.Window.Tasks = append(c.file.Window.Tasks, *task)
	c.addDestinations(task.Name, converted.Destinations)

	notes := append(converted.Notes, fieldNotes("RegisterTaskWithMaintenanceWindow", registered)...)
	if shapes.IsSet(shapes.Convert[any](registered), "TaskInvocationParameters.RunCommand.DocumentHash") {
		notes = append(notes, "DocumentHash is omitted: applying the folder pins the document instead")
	}
	c.differs(c.about, "", prefixed(taskPrefix(task.Name), notes)...)
	return nil
}

func (c *windowConversion) addDestinations(task string, d notification.Destinations) {
	if shapes.Encode(d) == "{}" {
		return
	}
	if c.file.Destinations == nil {
		c.file.Destinations = folder.Destinations{}
	}
	c.file.Destinations[task] = d
	c.noteDestinations(c.about, taskPrefix(task), d)
}

func taskPrefix(name string) string { return "task " + name + ": " }
