package runcmd

// An association is a document that keeps hosts in a desired state. Its hooks are scripts that run
// before and after a change, for example to drain the host and to return it to service.
//
// A run with hooks takes its host out of service, so it starts with a dry run. If that proves that
// nothing would change, the steps do not run at all: a change that became necessary a moment later
// would otherwise be made while the host is in service.

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime"
	"sync"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/spec/policy"
	"fleet/node/system/process"
)

// Hooks surround the steps of an association.
type Hooks interface {
	// Mask is called first, with the secrets that the hooks must keep out of their output and errors.
	Mask(secrets *mask.Set)

	// Required reports whether the run must count as a change even if its dry run finds none.
	Required() bool

	// Before is called if the host needs a change, but not when the run resumes after a reboot or
	// agent restart. After an error, no step runs.
	Before(ctx context.Context) error

	// After is called at the end of the run, even if Before failed or was not called. An error
	// fails the run.
	After(ctx context.Context, o Outcome) error
}

// runResult is the result of a whole document.
type runResult struct {
	steps    []StepDetail
	whole    Outcome
	detached bool // the run is left to the next agent, and the other fields are unset
}

// runDocument runs the steps of a job, between its hooks if it has any. ctx ends when the agent
// stops, and running also ends when the command is canceled. past is nil unless the run resumes.
func (r *Runner) runDocument(ctx, running context.Context, e *journal.Entry, j *job, past *progress, o *Observer) runResult {
	stopMasking := r.startMasking(running, j, past)
	defer stopMasking()

	var result runResult
	switch {
	case o != nil && o.Hooks != nil:
		result = r.runBetweenHooks(ctx, running, e, j, past, o.Hooks)
	case o != nil && o.Turn != nil && past == nil:
		result = r.runInTurn(running, e, j, o.Turn)
	default:
		result = r.runAllSteps(running, e, j, past)
	}
	result.whole = j.masking.finish(result.whole)
	return result
}

func (r *Runner) runBetweenHooks(ctx, running context.Context, e *journal.Entry, j *job, past *progress, hooks Hooks) runResult {
	// Voters reject this too. Hooks run as root, but the run was authorized only for its own account.
	if policy.Account(j.ticket.RunAs) != "root" {
		return runResult{whole: failed("--before, --after and --health require an association that runs as root")}
	}

	hooks.Mask(&j.masking.secrets)

	var result runResult
	if resumed := past != nil; resumed {
		result = r.runAllSteps(running, e, j, past)
	} else {
		result = r.changeIfNeeded(running, e, j, hooks)
	}
	if result.detached {
		return result
	}

	// This uses ctx, because a canceled command must still return its host to service.
	err := hooks.After(ctx, result.whole)
	switch {
	case err == nil:
	case errors.Is(err, process.ErrDetached):
		return runResult{detached: true}
	case result.whole.State == fleet.Success:
		result.whole = failed("%v", err)
	default:
		result.whole.Reason += "; " + err.Error()
	}
	return result
}

func (r *Runner) runAllSteps(ctx context.Context, e *journal.Entry, j *job, past *progress) runResult {
	steps, outcomes, detached := r.runSteps(ctx, e, j, past)
	if detached {
		return runResult{detached: true}
	}
	return runResult{steps: steps, whole: j.remark.addTo(documentOutcome(j.steps, outcomes))}
}

// changeIfNeeded makes a dry run. If something may change, or the hooks are required, it calls
// hooks.Before and then runs the steps.
func (r *Runner) changeIfNeeded(ctx context.Context, e *journal.Entry, j *job, hooks Hooks) runResult {
	var report changeReport
	checked := r.dryRun(ctx, e, j, &report, func(*document.Step) bool { return true })
	if ctx.Err() != nil {
		return runResult{whole: StoppedOutcome(ctx, noExitCode)}
	}

	// A failed check counts as a change, because a step may depend on what an earlier one would create.
	inSync := checked.State == fleet.Success && !report.needsChange()
	if inSync && !hooks.Required() {
		return runResult{whole: checked}
	}

	if err := hooks.Before(ctx); err != nil {
		return runResult{whole: beforeHookFailure(ctx, j, err)}
	}
	return r.runAllSteps(ctx, e, j, nil)
}

// beforeHookFailure returns the outcome of a job for which Hooks.Before returned err.
func beforeHookFailure(ctx context.Context, j *job, err error) Outcome {
	if ctx.Err() != nil {
		return StoppedOutcome(ctx, noExitCode)
	}

	o := failed("nothing was changed: %v", err)
	startedByHost := j.local != nil
	if startedByHost && fleet.KindOf(err) == fleet.Unavailable {
		o.State = fleet.Undeliverable // the host tries again
	}
	return o
}

// dryRun checks the selected steps of a job. A real run can resume after an agent restart, from its saved
// progress and from keepers, which are processes that save a script's output and exit status. A dry
// run has neither, so that the next agent cannot mistake it for the real run.
func (r *Runner) dryRun(ctx context.Context, e *journal.Entry, actual *job, stdout io.Writer, selects func(*document.Step) bool) Outcome {
	steps, env, err := document.ResolveDryRun(actual.doc, actual.parameters, actual.carried)
	if err != nil {
		return failed("%v", err)
	}
	for i := range steps {
		if !selects(&actual.steps[i]) {
			steps[i].DryRun = document.DryRunSkip
		}
	}
	j := *actual
	j.steps = steps
	j.remark = &firstRemark{} // a real run that follows can remove its cause
	j.env = mergeEnv(actual.env, env, runtime.GOOS)

	const withoutProgress = true
	seq := &sequence{entry: e, job: &j, siblings: NewSiblings(steps)}
	seq.dir, seq.dirPath, err = r.makeDir(e.Key, j.account, withoutProgress)
	if err != nil {
		return failed("%v", err)
	}
	defer seq.dir.Close() //nolint:errcheck // a directory handle has nothing to flush

	var outcomes []Outcome
	for i := range steps {
		if ctx.Err() != nil {
			return StoppedOutcome(ctx, noExitCode)
		}
		s := &steps[i]
		if notRun := outcomeWithoutRunning(steps, outcomes, r.cfg.Plugins.status(s.Action), platform()); notRun != nil {
			outcomes = append(outcomes, *notRun)
			continue
		}

		const noKeeper = ""
		var detached bool // unused, because only a process with a keeper can outlive the agent
		task := r.newTask(seq, i, noKeeper, &detached)
		task.Stdout = stdout
		task.Stderr = io.Discard
		outcomes = append(outcomes, applyExitRules(s, j.masking.maskTexts(r.callPlugin(ctx, task))))
	}
	return j.remark.addTo(documentOutcome(steps, outcomes))
}

// changeReport searches the output of a dry run for a step that would change something, or that
// cannot be checked. Such a step prints a line that starts with "would change: " or "not checked: ".
// A line can arrive in several writes, so its first bytes are collected in start.
type changeReport struct {
	ignoresUnchecked bool

	mu    sync.Mutex // guards what follows
	start []byte     // of the current line
	found bool
}

func (c *changeReport) Write(b []byte) (int, error) {
	const longestPrefix = max(len(fleet.WouldChangePrefix), len(document.NotCheckedPrefix))
	c.mu.Lock()
	defer c.mu.Unlock()

	for piece := range bytes.Lines(b) {
		room := longestPrefix - len(c.start)
		c.start = append(c.start, piece[:min(len(piece), room)]...)

		wouldChange := bytes.HasPrefix(c.start, []byte(fleet.WouldChangePrefix))
		notChecked := !c.ignoresUnchecked && bytes.HasPrefix(c.start, []byte(document.NotCheckedPrefix))
		if wouldChange || notChecked {
			c.found = true
		}
		if piece[len(piece)-1] == '\n' {
			c.start = c.start[:0]
		}
	}
	return len(b), nil
}

func (c *changeReport) needsChange() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.found
}
