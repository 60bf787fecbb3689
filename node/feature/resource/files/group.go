package files

// Which file steps run together, and how they report their results.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/services"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
	"fleet/node/system/process"
)

// fileStep is the state of a step in a transaction.
type fileStep struct {
	fileInputs

	tx       *transaction
	step     *converge.Step
	report   strings.Builder // printed only if the changes are kept
	rendered map[string]content
	pending  bool // an earlier run changed the file without a successful reload
	unloaded bool // an earlier run changed the file before the step named this service
}

// ensure makes one pass of the step's action. It is a converge.Action.
func (s *fileStep) ensure(ctx context.Context, _ *converge.Step) error {
	switch s.step.Step.Action {
	case document.ActionFile:
		return ensureFile(ctx, s)
	case document.ActionLine:
		return ensureLine(ctx, s)
	case document.ActionBlock:
		return ensureBlock(ctx, s)
	case document.ActionTree:
		return ensureTree(ctx, s)
	}
	return errors.ErrUnsupported
}

// Run runs a file step and those that change together with it.
func (a *Actions) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	group := groupOf(t)
	tx := &transaction{actions: a}
	for _, member := range group {
		f := &fileStep{tx: tx, rendered: map[string]content{}}
		task := *t
		task.Step = member
		task.Stdout = &f.report
		f.step = &converge.Step{Task: &task, Host: a.Host}
		tx.steps = append(tx.steps, f)
	}

	var started strings.Builder
	if next := starterOf(t, group); next != nil {
		task := *t
		task.Step = next
		task.Stdout = &started
		task.Start = process.Run // as for a reload, no process outlives the agent
		tx.starter = &converge.Step{Task: &task, Host: a.Host}
	}

	o := converge.RunLimited(ctx, t, group, tx.run)
	if o.State == fleet.Success && started.Len() > 0 {
		t.Siblings.Results[tx.starter.Step] = runcmd.Result{Outcome: o, Stdout: started.String()}
	}
	if len(group) > 1 {
		o.LastStep = group[len(group)-1].Name
	}
	if tx.secrets != nil && t.Siblings.Secrets != nil {
		t.Siblings.Secrets[t.Step] = tx.secrets
	}

	// Only the first step reports now. The other results wait until the runner reaches their steps.
	for i, s := range tx.steps {
		result := runcmd.Result{Outcome: o}
		if o.State == fleet.Success || !tx.protected {
			result.Stdout = s.report.String()
		}
		if i == 0 {
			fmt.Fprint(t.Stdout, result.Stdout)
		} else {
			t.Siblings.Results[s.step.Step] = result
		}
	}
	return o
}

// groupOf returns t's step, the consecutive file steps that name the same service, and any file
// steps without a service between them. Errors in inputs are reported later.
func groupOf(t *runcmd.Task) []*document.Step {
	key := func(d *document.Step) (unit string, check bool) {
		in := inputsOf(d)
		unit, _ = services.ParseName(cmp.Or(in.Line("reload"), in.Line("restart")))
		return unit, in.Flag("check", false)
	}

	unit, check := key(t.Step)
	first := slices.Index(t.Siblings.Steps, t.Step)
	if unit == "" || first < 0 {
		return []*document.Step{t.Step}
	}

	steps := t.Siblings.Steps[first:]
	size := 1
	for i := 1; i < len(steps); i++ {
		nextUnit, nextCheck := key(steps[i])
		otherService := nextUnit != "" && nextUnit != unit
		if !actions.All[steps[i].Action].ChangesFiles() || otherService || nextCheck != check {
			break
		}
		// These steps do not run under the same conditions as the one before them.
		if steps[i].Finally || steps[i-1].OnSuccess == document.SuccessExit {
			break
		}
		if nextUnit == unit {
			size = i + 1
		}
	}
	return steps[:size]
}

func inputsOf(d *document.Step) *converge.InputReader {
	s := &converge.Step{Task: &runcmd.Task{Step: d}}
	return s.InputReader()
}

// starterOf returns the step directly after a group if it starts the group's service, or nil.
func starterOf(t *runcmd.Task, group []*document.Step) *document.Step {
	last := group[len(group)-1]
	rest := t.Siblings.Steps[slices.Index(t.Siblings.Steps, last)+1:]
	serviceFollows := len(rest) > 0 && rest[0].Action == document.ActionService
	if runtime.GOOS != "linux" || !serviceFollows || last.OnSuccess == document.SuccessExit {
		return nil
	}

	files, in := inputsOf(last), inputsOf(rest[0])
	own, _ := services.ParseName(cmp.Or(files.Line("reload"), files.Line("restart")))
	unit, err := services.ParseName(in.Line("name"))
	if err != nil || unit != own || in.Flag("check", false) {
		return nil
	}

	state := in.Choice("state", "")
	onlyEnabled := state == "" && in.Line("enabled") != ""
	if state == "stopped" || onlyEnabled {
		return nil
	}
	return rest[0]
}
