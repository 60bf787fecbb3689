package folder

// This file reads the tasks of a maintenance window, such as:
//
//	Tasks:
//	  - {Patch: Install, Reboot: never, Canary: 2}
//	  - {Script: systemctl restart app, Timeout: 5m}
//
// Most keys set a field of fleet.WindowTask. The others are called options. A Script or Patch task
// runs a built-in document, and an option is shorthand for one of that document's parameters:
// "Timeout: 5m" sets executionTimeout to 300. Which options are valid depends on the kind of task,
// and keys can come in any order, so options are applied last.
//
// Reading continues after an error, so that all problems of a file are reported together. That is
// why the functions here return or store a partial result beside an error.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/window"
)

// taskReader parses one task. It defers the options that can be applied only after all keys are read.
type taskReader struct {
	options      []taskOption
	canaryStated bool
}

// option returns a keyReader that saves an option for readTask to apply.
func (r *taskReader) option(parameter string, requires taskKinds, read func(string, *value) ([]string, error)) keyReader {
	return func(key string, v *value) error {
		r.options = append(r.options, taskOption{parameter: parameter, requires: requires, read: read, key: key, value: v})
		return nil
	}
}

// fields returns the keys of a task as "Name|Alias", except for targetFields.
func (r *taskReader) fields(t *fleet.WindowTask) fieldTable {
	// Reject empty values, because an empty RunAs would mean root, and an empty limit no limit.
	text := func(to *string) keyReader { return rejectEmpty(parseInto(to, stringOf)) }

	return fieldTable{
		{"Script|Command|Commands", parseInto(&t.Script, scriptOf)},
		{"Document", text(&t.Document)},
		{"Patch", parseInto(&t.Patch, oneOf(fleet.PatchScan, fleet.PatchInstall))},
		{"Runbook", text(&t.Runbook)},
		{"TargetParameter|Each", text(&t.TargetParameter)},
		{"Name", text(&t.Name)},
		{"Priority", parseInto(&t.Priority, countOf)},
		{"Parameters", skipEmpty(parseInto(&t.Parameters, parameterValuesOf))},
		{"FollowDocuments", parseInto(&t.FollowDocuments, boolOf)},
		{"Pinned", ignored}, // the versions of documents are pinned again when the window is stored
		{"Baseline", text(&t.Baseline)},
		{"RunAs|User", text(&t.RunAs)},
		{"MaxConcurrency|Concurrency", text(&t.MaxConcurrency)},
		{"MaxErrors", text(&t.MaxErrors)},
		{"Canary", bindReader(t, r.readCanary)},
		{"CanaryHosts", bindReader(t, r.readCanary)},
		{"DeliverWithin", text(&t.DeliverWithin)},
		{"CutoffBehavior", parseInto(&t.CutoffBehavior, oneOf(fleet.ContinueTask+"|continue", fleet.CancelTask+"|cancel"))},
		{"StopOnFailure", parseInto(&t.StopOnFailure, boolOf)},
		{"Timeout", r.option("executionTimeout", forScriptOrPatch, secondsOf)},
		{"Shell", r.option("shell", forScript, textsOf)},
		{"Env|Environment", r.option("environment", forScript, variablesOf)},
		{"Workdir|WorkingDirectory", r.option("workingDirectory", forScript, textsOf)},
		{"Reboot|RebootOption", r.option("RebootOption", forPatch, rebootOf)},
		{"Only", r.option("InstallOverrideList", forPatch, commaListOf)},
		{"AllowRemove", r.option("AllowRemove", forPatch, commaListOf)},
		{"Before", r.option("Before", forPatch, textsOf)},
		{"After", r.option("After", forPatch, textsOf)},
		{"Watch", r.option("WatchServices", forPatch, secondsOf)},
		{"Health", r.option("Health", forPatch, textsOf)},
		{"Like", parseInto(&t.Like, otherHostsOf)},
		{"Via", parseInto(&t.Via, otherHostsOf)},
	}
}

// tasksOf reads a list of tasks. Without priorities, they run in the order of the list.
func tasksOf(_ string, v *value) (tasks []fleet.WindowTask, err error) {
	items := listOf(v)
	if len(items) > window.MaxTasks {
		return nil, v.Errorf("%d tasks exceed the limit of %d", len(items), window.MaxTasks)
	}

	prioritized := slices.ContainsFunc(items, func(item *value) bool { return get(item, "Priority") != nil })
	err = collectErrors(items, func(item *value) error {
		t := fleet.WindowTask{Priority: len(tasks) + 1}
		err := readTask(&t, item)
		tasks = append(tasks, t)
		if err != nil {
			return err
		}
		if prioritized && get(item, "Priority") == nil {
			return item.Errorf("the task has no Priority: give one to every task, or to none to run them in order")
		}
		return nil
	})

	// Generate names last, so that they cannot collide with the name of a later task.
	for i := range tasks {
		if t := &tasks[i]; t.Name == "" {
			t.Name = unusedName(tasks, t)
		}
	}
	return tasks, err
}

// unusedName names a task after what it runs.
func unusedName(tasks []fleet.WindowTask, t *fleet.WindowTask) string {
	base, _ := fleet.CutSelector(document.NameOf(cmp.Or(t.Document, t.Runbook)))
	if t.Patch != "" {
		base = "patch-" + strings.ToLower(t.Patch)
	}
	base = cmp.Or(base, "script")

	taken := func(name string) bool {
		return slices.ContainsFunc(tasks, func(other fleet.WindowTask) bool { return other.Name == name })
	}
	name := base
	for n := 2; taken(name); n++ {
		name = fmt.Sprintf("%s-%d", base, n)
	}
	return name
}

// readTask reads a task's keys and then applies its options. It reports the problems of both together.
func readTask(t *fleet.WindowTask, v *value) error {
	var r taskReader
	fields := append(r.fields(t), targetFields(&t.Targets)...)
	err := fields.read(v)
	if !r.canaryStated && isPatchInstall(t) {
		t.Canary = 1
	}

	// The options cannot be validated without the task's kind.
	hasKind := t.Script != "" || t.Patch != "" || t.Document != "" || t.Runbook != ""
	if err != nil && !hasKind {
		return err
	}
	optionsErr := collectErrors(r.options, func(o taskOption) error { return o.set(t) })
	return errors.Join(err, optionsErr)
}

// isPatchInstall reports whether a task is a patch installation, which has a canary by default.
func isPatchInstall(t *fleet.WindowTask) bool {
	if t.Patch == fleet.PatchInstall {
		return true
	}
	name, _ := fleet.CutSelector(document.NameOf(t.Document))
	return document.Patches(name) && slices.Contains(t.Parameters["Operation"], fleet.PatchInstall)
}

// meantAsCount reports whether a value looks like a number of hosts. It includes invalid counts,
// such as 10% or true, so that they are not taken for host names.
func meantAsCount(v *value) bool {
	if !isText(v) {
		return false
	}
	return v.Kind == datafile.Bool || strings.Trim(v.Text, "-0123456789.% ") == ""
}

// readCanary reads a number of hosts, a node set or a target.
func (r *taskReader) readCanary(t *fleet.WindowTask, key string, v *value) (err error) {
	r.canaryStated = true
	switch {
	case key == "Canary" && meantAsCount(v):
		t.Canary, err = countOf(key, v)
		return err
	case t.CanaryHosts != nil:
		return v.Errorf("specify either Canary or CanaryHosts")
	}
	t.CanaryHosts, err = otherHostsOf(key, v)
	return err
}

// otherHostsOf reads hosts that a task names besides its targets, such as its canaries. They are
// written as a node set, such as web[1-3], or as a target.
func otherHostsOf(key string, v *value) (_ *fleet.WindowTarget, err error) {
	var hosts fleet.WindowTarget
	switch {
	case isEmpty(v):
		return nil, errEmptySelector(key, v)
	case v.Kind == datafile.Map:
		hosts, err = targetOf(v)
	default:
		hosts.Nodes, err = textsOf(key, v)
	}
	return &hosts, err
}
