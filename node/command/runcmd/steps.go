package runcmd

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// This file runs the steps of a document. stepprocess.go starts their processes.
//
// A process normally runs under a keeper: a separate process that saves its output and exit status
// in a directory, so that it can outlive the agent. An agent that stops detaches from such processes.
// The functions here then report detached instead of an outcome. The next agent process runs the
// same step again, finds the keepers' directories, and reattaches instead of starting new processes.

// sequence is the state that the steps of one run of a document share.
type sequence struct {
	entry    *journal.Entry
	job      *job
	past     *progress // nil unless the run was resumed
	dir      *os.Root
	dirPath  string
	siblings Siblings

	details      []StepDetail // of the finished steps
	outcomes     []Outcome
	inline       int         // bytes of output that may still be embedded in the details
	beforeReboot *StepDetail // the earlier result of the next step, if it requested a reboot
}

// restore adds the steps that an earlier agent finished.
func (seq *sequence) restore(past *progress) {
	seq.beforeReboot = past.Again
	seq.details = past.Steps
	seq.outcomes = past.outcomes()
	for _, d := range past.Steps {
		seq.inline -= d.Stdout.embedded() + d.Stderr.embedded()
	}
}

// progress returns what the next agent needs to continue after the finished steps.
func (seq *sequence) progress() *progress {
	p := newProgress(seq.details, seq.outcomes)
	p.Masking = seq.job.masking.saved()
	return p
}

// runSteps runs a document's steps in order and returns the results of those that it reached.
// detached reports that the command is still running and the next agent will resume it.
func (r *Runner) runSteps(
	ctx context.Context, e *journal.Entry, j *job, past *progress,
) (details []StepDetail, outcomes []Outcome, detached bool) {
	seq := &sequence{entry: e, job: j, past: past, siblings: NewSiblings(j.steps), inline: inlineBudget(len(j.steps))}

	resuming := past != nil
	if resuming {
		seq.restore(past)
	} else {
		detached, err := r.awaitUnattended(ctx, e)
		if detached {
			return nil, nil, true
		}
		if err != nil {
			details, outcomes = r.setupFailure(j, err)
			return details, outcomes, false
		}
	}

	if r.onlyAttended(j) && !resuming { // an attended step serves a connected client, such as a shell
		return r.runSession(ctx, seq)
	}

	var err error
	seq.dir, seq.dirPath, err = r.makeDir(e.Key, j.account, resuming)
	if err != nil {
		details, outcomes = r.setupFailure(j, err)
		return details, outcomes, false
	}
	defer seq.dir.Close() //nolint:errcheck // a directory handle has nothing to flush

	for i := len(seq.details); i < len(j.steps); i++ {
		detail, o, detached := r.runOrSkipStep(ctx, seq, i)
		if detached {
			return nil, nil, true
		}
		seq.details = append(seq.details, detail)
		seq.outcomes = append(seq.outcomes, o)

		if o.State == fleet.Interrupted || o.State == fleet.Cancelled {
			break
		}
		if err := r.endStep(e.Key, seq.progress()); err != nil {
			r.cfg.Logger.Warn("failed to save command progress", "command", e.Command, "err", err)
		}
	}
	return seq.details, seq.outcomes, false
}

// setupFailure returns the results of a run that could not be set up. The failure is reported as
// that of its first step.
func (r *Runner) setupFailure(j *job, err error) ([]StepDetail, []Outcome) {
	o := failed("%v", err)
	first := r.detail(&j.steps[0], o, r.cfg.Now(), StreamDetail{}, StreamDetail{})
	return []StepDetail{first}, []Outcome{o}
}

// runOrSkipStep runs step i, unless it is skipped or the command was stopped. detached is as in runSteps.
func (r *Runner) runOrSkipStep(ctx context.Context, seq *sequence, i int) (_ StepDetail, _ Outcome, detached bool) {
	s := &seq.job.steps[i]
	reached := r.cfg.Now()
	notRun := func(o Outcome) (StepDetail, Outcome, bool) {
		return r.detail(s, o, reached, StreamDetail{}, StreamDetail{}), o, false
	}

	if end := outcomeWithoutRunning(seq.job.steps, seq.outcomes, r.cfg.Plugins.status(s.Action), platform()); end != nil {
		return notRun(*end)
	}
	if ctx.Err() != nil {
		if r.isDetaching(ctx) {
			return StepDetail{}, Outcome{}, true
		}
		return notRun(StoppedOutcome(ctx, noExitCode))
	}

	keeperDir, began, err := r.beginStep(seq.entry.Key, i)
	if err != nil {
		return notRun(failed("%v", err))
	}
	if seq.beforeReboot != nil {
		began = time.Unix(0, seq.beforeReboot.Started)
	}
	return r.performStep(ctx, seq, i, keeperDir, began)
}

// activeStep is the step that is running, with its result so far.
type activeStep struct {
	step  *document.Step
	task  *Task
	began time.Time

	outcome        Outcome
	stdout, stderr StreamDetail

	// detached is set if the next agent continues the step. While the plugin runs, task.Start sets it
	// if the agent detaches from one of the step's processes.
	detached bool
}

// performStep runs step i after beginStep, and reboots the host if the step requests it.
func (r *Runner) performStep(
	ctx context.Context, seq *sequence, i int, keeperDir string, began time.Time,
) (_ StepDetail, _ Outcome, detached bool) {
	a := &activeStep{step: &seq.job.steps[i], began: began}
	a.task = r.newTask(seq, i, keeperDir, &a.detached)

	r.runActiveStep(ctx, seq, a)
	if a.outcome.restart && r.cfg.Restart {
		r.rebootForStep(ctx, seq, a)
	}
	if a.detached {
		return StepDetail{}, Outcome{}, true
	}

	seq.beforeReboot = nil
	seq.inline -= a.stdout.embedded() + a.stderr.embedded()
	return r.detail(a.step, a.outcome, a.began, a.stdout, a.stderr), a.outcome, false
}

// runActiveStep runs a step until it ends or requests a reboot, and stores the result in a.
func (r *Runner) runActiveStep(ctx context.Context, seq *sequence, a *activeStep) {
	if earlier := seq.beforeReboot; earlier != nil && seq.past.rebootPending(r.cfg.Boot) {
		// Only the agent has restarted. Repeat the request for a reboot without running the step.
		a.outcome = applyExitRules(a.step, Outcome{State: fleet.Failed, Code: earlier.Code})
		a.stdout, a.stderr = earlier.Stdout, earlier.Stderr
		return
	}

	// A run that the host started by itself has its own output streams.
	if local := seq.job.local; local != nil {
		a.outcome = applyExitRules(a.step, r.callMasked(ctx, a.task, local.Stdout, local.Stderr))
		if !a.detached { // a resumed step prints its output again
			local.StepEnded()
		}
		return
	}

	a.outcome, a.stdout, a.stderr = r.runStep(ctx, a.task, seq.beforeReboot, seq.inline)
}

// rebootForStep saves the run's progress and reboots the host. On success, the agent is stopping and
// a.detached is set. Otherwise the step ends the document, because later steps depend on the reboot.
func (r *Runner) rebootForStep(ctx context.Context, seq *sequence, a *activeStep) {
	soFar := r.detail(a.step, a.outcome, a.began, a.stdout, a.stderr)
	saved := seq.progressForReboot(&soFar)
	a.outcome, a.detached = r.saveAndReboot(ctx, seq.entry, seq.job, saved, a.outcome.Code)
	if a.detached {
		return
	}

	// The host did not reboot, and the outcome has the reason. A transaction must not stay half done,
	// so its step runs again even without the reboot.
	_, transactional := r.cfg.Plugins[a.step.Action].(Transactional)
	if transactional && a.outcome.State == fleet.Failed {
		a.task.NoReboot = a.outcome.Reason
		a.outcome, a.stdout, a.stderr = r.runStep(ctx, a.task, &soFar, seq.inline)
	}
	a.outcome.exits = true
}

// progressForReboot returns the progress to save when the current step requests a reboot. soFar is
// that step's result up to the request.
func (seq *sequence) progressForReboot(soFar *StepDetail) *progress {
	saved := seq.progress()
	saved.Again = soFar
	if seq.past != nil {
		saved.Restarts = seq.past.Restarts
	}
	return saved
}

// newTask returns the Task of step i, without its output streams. keeperDir and detached are as in starter.
func (r *Runner) newTask(seq *sequence, i int, keeperDir string, detached *bool) *Task {
	key := seq.entry.Key
	j := seq.job
	attended := r.isAttendedStep(&j.steps[i])
	if attended {
		keeperDir = "" // the step ends with the agent, so it needs no keeper
	}

	r.mu.Lock()
	operator := r.known[key].operator
	r.mu.Unlock()

	mark, _ := association.MarkOf(j.parameters[document.Association])
	return &Task{
		Command:   key.Command,
		Attempt:   key.Attempt,
		Ticket:    seq.entry.Ticket,
		Step:      &j.steps[i],
		Number:    i,
		Siblings:  seq.siblings,
		Resumed:   seq.past != nil && hasEntries(keeperDir),
		Canary:    mark.Canary,
		Operator:  operator,
		Account:   j.account,
		Notices:   j.notices,
		Env:       j.env,
		Limits:    r.cfg.Limits,
		Dir:       seq.dir,
		DirPath:   seq.dirPath,
		Carried:   j.carried,
		Tunnels:   j.parameters[document.Tunnels],
		Space:     r.cfg.Space,
		Exclusive: r.acquireExclusive,
		Dismissed: r.dismissal(),
		Start:     r.starter(key, j, keeperDir, attended, detached),
		remark:    j.remark,
		masking:   j.masking,
		secret: func(ctx context.Context, name string, version uint32) (string, error) {
			return r.receiveSecret(ctx, j, name, version)
		},

		Association: j.association(),
		PortRules:   j.portRules,
	}
}

func (r *Runner) detail(s *document.Step, o Outcome, began time.Time, stdout, stderr StreamDetail) StepDetail {
	d := StepDetail{
		Name:    s.Name,
		Plugin:  s.Action,
		State:   o.State,
		Skipped: o.Skipped,
		Code:    o.Code,
		Reason:  truncateText(o.Reason, maxReason),
		Stdout:  stdout,
		Stderr:  stderr,
	}
	if !o.Skipped {
		d.Started = began.UnixNano()
		d.Ended = r.cfg.Now().UnixNano()
	}
	return d
}

// runStep runs one step with its plugin and captures its output. beforeReboot is the step's
// earlier result if it requested a reboot, or nil. inline is how many bytes of output the result may
// embed; longer output is stored as a blob.
func (r *Runner) runStep(ctx context.Context, t *Task, beforeReboot *StepDetail, inline int) (o Outcome, stdout, stderr StreamDetail) {
	limit := r.streamCap()
	out := newCapture(r.cfg.Blobs, limit)
	errs := newCapture(r.cfg.Blobs, limit)
	if beforeReboot != nil {
		r.replay(out, beforeReboot.Stdout)
		r.replay(errs, beforeReboot.Stderr)
	}
	r.registerOutput(journal.Key{Command: t.Command, Attempt: t.Attempt}, t.Number, out, errs)

	o = r.callMasked(ctx, t, out, errs)

	stdout, outNote := out.finish("stdout", inline)
	stderr, errNote := errs.finish("stderr", inline-len(stdout.Inline))

	// A truncated stream also reports its last bytes. These tails share the rest of the inline
	// budget, and stderr has priority.
	room := inline - stdout.embedded() - stderr.embedded()
	stderr.Tail = errs.unstoredTail(&stderr, room)
	stdout.Tail = out.unstoredTail(&stdout, room-len(stderr.Tail))

	o = applyExitRules(t.Step, o)
	for _, note := range []string{outNote, errNote} {
		if note != "" {
			r.cfg.Logger.Warn("failed to store output", "command", t.Command, "err", note)
			o.Reason = strings.TrimPrefix(o.Reason+"; "+note, "; ")
		}
	}
	return o, stdout, stderr
}

// callPlugin calls the step's plugin. A panic fails the step instead of crashing the agent,
// which is running other commands.
func (r *Runner) callPlugin(ctx context.Context, t *Task) (o Outcome) {
	defer func() {
		if p := recover(); p != nil {
			r.cfg.Logger.Error("plugin crashed", "command", t.Command, "plugin", t.Step.Action, "err", fmt.Sprint(p),
				"stack", string(debug.Stack()))
			o = failed("the plugin %s crashed", t.Step.Action)
		}
	}()
	return r.cfg.Plugins.run(ctx, t)
}
