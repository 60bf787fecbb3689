package files

// Which file steps run together, and how they report their results.
//
// The runner executes a document one step at a time, but the files of one service must change in
// one transaction. So the first step of such a group runs the whole group. It leaves the results of
// the others in Task.Siblings.Results, and they only print those when the runner reaches them.
//
// A fleet:service step that directly follows the group and starts its service is the starter. If the
// service is stopped, the transaction runs that step too, so that a failed start rolls the files back.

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
	member   *document.Step // the document's step, of which this can be one item
	step     *converge.Step
	report   strings.Builder // printed only if the changes are kept
	rendered map[string]content
	pending  bool // an earlier run changed the file without a successful reload
	unloaded bool // an earlier run changed the file before the step named this service

	// unmet is a difference that the last pass found, and that the step does not correct. It fails the
	// step, but rolls nothing back.
	unmet error
}

// ensure makes one pass of the step's action. It is a converge.Action.
func (s *fileStep) ensure(ctx context.Context, _ *converge.Step) error {
	s.unmet = nil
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

	var starterReport strings.Builder // stays empty unless the transaction runs the starter
	if next := serviceStartStep(t, group); next != nil {
		task := *t
		task.Step = next
		task.Stdout = &starterReport
		task.Start = process.Run // a restarted agent rolls back, so no process may outlive this one
		tx.starter = &converge.Step{Task: &task, Host: a.Host}
	}

	outcome := converge.RunLimited(ctx, t, group, func(ctx context.Context) error { return tx.runGroup(ctx, t, group) })
	if outcome.State == fleet.Success && starterReport.Len() > 0 {
		t.Siblings.Results[tx.starter.Step] = runcmd.Result{Outcome: outcome, Stdout: starterReport.String()}
	}
	if len(group) > 1 {
		outcome.LastStep = group[len(group)-1].Name
	}

	// The checks of later steps can print these secrets too, and must mask them.
	if tx.secrets != nil && t.Siblings.Secrets != nil {
		t.Siblings.Secrets[t.Step] = tx.secrets
	}

	tx.reportResults(t, group, outcome)
	return outcome
}

// RunAlone runs a file step on behalf of another action, within that action's timeout.
func (a *Actions) RunAlone(ctx context.Context, t *runcmd.Task) error {
	tx := &transaction{actions: a}
	if err := tx.runGroup(ctx, t, []*document.Step{t.Step}); err != nil {
		return err
	}
	fmt.Fprint(t.Stdout, tx.reportOf(t.Step))
	return nil
}

// runGroup adds each item of each step in group to the transaction, and runs it.
func (tx *transaction) runGroup(ctx context.Context, t *runcmd.Task, group []*document.Step) error {
	for _, member := range group {
		items, err := member.Items()
		if err != nil {
			return err
		}
		for _, item := range items {
			f := &fileStep{tx: tx, member: member, rendered: map[string]content{}}
			task := *t
			task.Step = item
			task.Stdout = &f.report
			f.step = &converge.Step{Task: &task, Host: tx.actions.Host}
			tx.steps = append(tx.steps, f)
		}
	}

	if len(tx.steps) == 0 {
		return nil
	}
	return tx.run(ctx)
}

// reportOf returns what the items of a step have reported.
func (tx *transaction) reportOf(member *document.Step) string {
	var report strings.Builder
	for _, s := range tx.steps {
		if s.member == member {
			report.WriteString(s.report.String())
		}
	}
	return report.String()
}

// reportResults prints the report of the first step, whose task is t, and stores those of the others.
func (tx *transaction) reportResults(t *runcmd.Task, group []*document.Step, outcome runcmd.Outcome) {
	rolledBack := tx.protected && !tx.kept
	for i, member := range group {
		result := runcmd.Result{Outcome: outcome}
		if !rolledBack {
			result.Stdout = tx.reportOf(member)
		}
		if i == 0 {
			fmt.Fprint(t.Stdout, result.Stdout)
		} else {
			t.Siblings.Results[member] = result
		}
	}
}

// groupOf returns t's step, the consecutive file steps that name the same service, and any file
// steps without a service between them. For example, if four file steps reload nginx, nothing, nginx
// and nothing, the first three are a group. Errors in inputs are reported later.
func groupOf(t *runcmd.Task) []*document.Step {
	unit := unitOf(t.Step)
	first := slices.Index(t.Siblings.Steps, t.Step)
	if unit == "" || first < 0 {
		return []*document.Step{t.Step}
	}

	// A transaction takes its service from its first file, so an empty list cannot lead one.
	if items, err := t.Step.Items(); err == nil && len(items) == 0 {
		return []*document.Step{t.Step}
	}

	steps := t.Siblings.Steps[first:]
	size := 1
	for i := 1; i < len(steps); i++ {
		nextUnit := unitOf(steps[i])
		otherService := nextUnit != "" && nextUnit != unit
		otherMode := inCheckMode(steps[i]) != inCheckMode(t.Step)
		if !actions.All[steps[i].Action].ChangesFiles() || otherService || otherMode {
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

// unitOf returns the service that a file step reloads or restarts, or "".
func unitOf(d *document.Step) string {
	in := inputsOf(d)
	unit, _ := services.ParseName(cmp.Or(in.Line("reload"), in.Line("restart")))
	return unit
}

func inCheckMode(d *document.Step) bool { return inputsOf(d).Flag("check", false) }

func inputsOf(d *document.Step) *converge.InputReader {
	s := &converge.Step{Task: &runcmd.Task{Step: d}}
	return s.InputReader()
}

// serviceStartStep returns the step directly after a group if it starts the group's service, or nil.
func serviceStartStep(t *runcmd.Task, group []*document.Step) *document.Step {
	last := group[len(group)-1]
	rest := t.Siblings.Steps[slices.Index(t.Siblings.Steps, last)+1:]
	serviceFollows := len(rest) > 0 && rest[0].Action == document.ActionService
	if runtime.GOOS != "linux" || !serviceFollows || last.OnSuccess == document.SuccessExit {
		return nil
	}

	next := rest[0]
	in := inputsOf(next)
	unit, err := services.ParseName(in.Line("name"))
	if err != nil || unit != unitOf(last) || inCheckMode(next) || next.Repeats() {
		return nil
	}

	// fleet:service starts its service by default, unless the step sets only the input enabled.
	state := in.Choice("state", "")
	onlyEnabled := state == "" && in.Line("enabled") != ""
	if state == "stopped" || onlyEnabled {
		return nil
	}
	return next
}
