package upgradecheck

// This file lists the steps of a runbook, and of those that it starts. Some of their inputs are known
// only during a run. Each of those is replaced by a sample value, with the origin of the real one.
// A step that rejects the samples is reported as not checked.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/runbook"
)

// sample is valid as text, as a count and as a timeout.
const sample = "31"

// maxRunbooks limits how many runbooks are examined for one task or runbook.
const maxRunbooks = 100

// withSamplePaths returns a copy of a task in which each sample is an absolute path.
func withSamplePaths(task fleet.WindowTask) *fleet.WindowTask {
	task.Parameters = maps.Clone(task.Parameters)
	for name, values := range task.Parameters {
		if slices.Equal(values, []string{sample}) {
			task.Parameters[name] = []string{"/" + sample}
		}
	}
	return &task
}

func (r *reader) addOwnedRunbook(work command, v *fleet.DefinitionView) error {
	walk := runbookWalk{reader: r}
	return walk.add(work, v, nil)
}

func (r *reader) addRunbookTask(work command, task *fleet.WindowTask) error {
	reference := task.Runbook
	if !task.FollowDocuments {
		reference = pinned(reference, task.Pinned[reference])
	}
	v, err := r.Find(fleet.RunbookType, reference)
	if err != nil {
		return err
	}

	parameters := commandbuild.WithPseudoParameters(task.Parameters, commandbuild.SamplePseudoParameters(task.Name))
	walk := runbookWalk{reader: r}
	return walk.add(work, v, runbook.Given(parameters, fleet.FromPerson))
}

// pinned returns the reference to the version in pin.
func pinned(reference string, pin fleet.DocumentPin) string {
	name, _ := fleet.CutSelector(reference)
	return fmt.Sprintf("%s:%d", name, pin.Version)
}

// A runbookWalk follows one runbook into those that it starts.
type runbookWalk struct {
	reader   *reader
	callers  []string // the digests of the runbooks that are being examined
	examined int
}

// add adds the steps of a runbook. given has the inputs from its caller, and is nil if it has none.
func (w *runbookWalk) add(work command, v *fleet.DefinitionView, given map[string]runbook.Value) error {
	if slices.Contains(w.callers, v.SHA256) {
		return nil
	}
	w.examined++
	if w.examined > maxRunbooks {
		return fmt.Errorf("it starts more than %d runbooks", maxRunbooks)
	}
	w.callers = append(w.callers, v.SHA256)
	defer func() { w.callers = w.callers[:len(w.callers)-1] }()

	book, err := runbook.Parse(v.Bytes())
	if err != nil {
		return err
	}
	work.store, err = w.reader.storeOf(v, book)
	if err != nil {
		return err
	}
	if given == nil {
		given = inputsOfTriggers(book)
	}
	work.scope = expectedValues(book, given)

	for _, step := range book.Steps {
		c := work
		c.step = step
		c.part = fmt.Sprintf("step %s of runbook %s", step.Name, v.Name)

		switch {
		case step.Unreachable:
		case step.SendsCommand():
			w.reader.commands = append(w.reader.commands, &c)
		case step.SetsLabels():
			w.reader.labelSteps = append(w.reader.labelSteps, &c)
		case step.Action == runbook.ActionRunbook:
			if err := w.addChild(c); err != nil {
				w.reader.report.addUnchecked(&c, err)
			}
		}
	}
	return nil
}

// addChild adds the runbook that a step starts.
func (w *runbookWalk) addChild(c command) error {
	child, err := c.step.Child(c.scope)
	if err != nil {
		return err
	}
	v, err := c.store.Find(fleet.RunbookType, child.Runbook)
	if err != nil {
		return err
	}

	given := map[string]runbook.Value{}
	maps.Copy(given, child.Parameters)
	if len(child.Each) > 0 {
		maps.Copy(given, child.Each[0])
	}
	return w.add(c, v, given)
}

// storeOf returns a store that has the documents and runbooks in the versions that a runbook is pinned to.
func (r *reader) storeOf(v *fleet.DefinitionView, book *runbook.Runbook) (commandbuild.Store, error) {
	pins, err := runbooks.PinsOf(v)
	if err != nil {
		return nil, err
	}

	return commandbuild.StoreFunc(func(typ, reference string) (*fleet.DefinitionView, error) {
		if pin, isPinned := pins[typ+"/"+reference]; isPinned && !book.FollowDocuments {
			reference = pinned(reference, pin)
		}
		return r.Find(typ, reference)
	}), nil
}

// inputsOfTriggers returns the parameters that a runbook's triggers set. A value from an event takes
// precedence, because it is the least trusted.
func inputsOfTriggers(book *runbook.Runbook) map[string]runbook.Value {
	inputs := map[string]runbook.Value{}
	for _, trigger := range book.Triggers {
		for name, literal := range runbook.Given(trigger.Parameters, fleet.FromPerson) {
			fromEvent := slices.ContainsFunc(trigger.Parameters[name], func(text string) bool { return strings.HasPrefix(text, "$.") })
			if fromEvent {
				inputs[name] = runbook.Value{Data: sample, Origin: fleet.FromFleet}
			} else if _, set := inputs[name]; !set {
				inputs[name] = literal
			}
		}
	}
	return inputs
}

// expectedValues returns the scope of a run that starts with the given inputs.
func expectedValues(book *runbook.Runbook, given map[string]runbook.Value) runbook.Scope {
	return func(name string) (runbook.Value, error) {
		if value, isGiven := given[name]; isGiven {
			return value, nil
		}

		parameter, isParameter := book.Parameters[name]
		isSystemVariable := strings.HasPrefix(name, "global:") || strings.HasPrefix(name, "automation:")
		switch {
		case isParameter && parameter.Default != nil:
			return runbook.Value{Data: parameter.Default}, nil
		case isParameter || isSystemVariable:
			return runbook.Value{Data: sample, Origin: fleet.FromPerson}, nil
		}
		return runbook.Value{Data: sample, Origin: fleet.FromHost}, nil // an output, a variable or a stored parameter
	}
}
