package runcmd

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// retryDelay is how long a worker waits before checking again for fleet time or for disk space
// for the journal.
const retryDelay = 500 * time.Millisecond

// lookupRetryDelay is how long a worker waits before asking an unreachable user directory again.
const lookupRetryDelay = 5 * time.Second

// work runs each command from the queue in its own goroutine until ctx ends, and waits
// for them. nextLocked decides which may start.
func (r *Runner) work(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	var workers atomic.Int32
	for ctx.Err() == nil {
		if workers.Load() < maxParallelLimit+maxAttended {
			if k, running, ok := r.next(ctx); ok {
				workers.Add(1)
				wg.Go(func() {
					r.execute(ctx, running, k)
					r.leave(k)
					workers.Add(-1)
					signal(r.wake)
				})
				continue
			}
		}

		select {
		case <-ctx.Done():
		case <-r.wake:
		}
	}
}

// next dequeues a command and returns the context to run it in, which stop can cancel from now
// on. The caller must call leave.
func (r *Runner) next(ctx context.Context) (journal.Key, context.Context, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	i := r.nextLocked()
	if i < 0 {
		return journal.Key{}, nil, false
	}
	k := r.queue[i]
	r.queue = slices.Delete(r.queue, i, i+1)

	ctx, stop := context.WithCancelCause(ctx)
	r.running[k] = stop
	return k, ctx, true
}

func (r *Runner) leave(k journal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[k](nil)
	delete(r.running, k)
	delete(r.writing, k)
	if r.exclusiveWake != nil {
		signal(r.exclusiveWake)
	}
}

// execute runs one accepted command to completion, or leaves it unfinished if ctx is done
// first. running is derived from ctx and is also canceled when the command is canceled.
func (r *Runner) execute(ctx, running context.Context, k journal.Key) {
	e, ok := r.cfg.Journal.Lookup(k)
	if !ok || e.Finished != nil {
		return
	}
	if by := r.startBy(k); by != 0 {
		e.StartBy = by
	}

	j, err := r.loadJob(&e)
	for fleet.KindOf(err) == fleet.Unavailable && r.canWait(&e) { // the user directory is unreachable
		stopped := !sleep.For(running, lookupRetryDelay)
		e.Cancel = r.cancelOf(k)
		if e.Cancel != nil || departed(running) {
			break
		}
		if stopped {
			return // the next agent tries again
		}
		j, err = r.loadJob(&e)
	}
	if err != nil {
		r.finishUnloadable(ctx, &e, err)
		return
	}
	if e.Starts > 0 && e.Cancel == nil {
		if handled := r.continueStarted(ctx, running, &e, j); handled {
			return
		}
	}

	leftover := r.cleanUpEarlierStart(ctx, &e)
	r.startOrFinish(ctx, running, &e, j, leftover)
}

// canWait reports whether a command could still start or resume later.
func (r *Runner) canWait(e *journal.Entry) bool {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil || e.Cancel != nil {
		return false
	}

	deadline := latestStart(e, t)
	if e.Starts > 0 {
		resumesFrom := []string{restartName(e.Key), r.keepName(e.Key), yieldingName(e.Key)}
		if !slices.ContainsFunc(resumesFrom, r.exists) {
			return false // its leftover processes must be killed now
		}
		deadline = t.Expires
	}

	now, known := r.cfg.Clock.FleetTime()
	return !known || now.UnixNano() <= deadline
}

// cleanUpEarlierStart removes the processes and files that an earlier start of a command left, and
// returns why that start did not finish. It returns "" if the command has never started.
func (r *Runner) cleanUpEarlierStart(ctx context.Context, e *journal.Entry) (leftover string) {
	if e.Starts == 0 {
		return ""
	}
	cancelled := e.Cancel != nil
	leftover = r.killLeftovers(ctx, e, cancelled)
	r.removeDirs(e.Key)
	return leftover
}

// finishUnloadable ends a command for which loadJob failed. The command parsed when it was
// accepted, but this release may parse it differently, or its user may no longer be found.
func (r *Runner) finishUnloadable(ctx context.Context, e *journal.Entry, cause error) {
	leftover := r.cleanUpEarlierStart(ctx, e)

	o := Outcome{State: fleet.Undeliverable, Code: -1, Reason: cause.Error()}
	switch {
	case e.Cancel != nil:
		o = cancelledOutcome(leftover)
	case e.Starts > 0:
		o = Outcome{State: fleet.Interrupted, Code: -1, Reason: leftover}
	}
	r.finish(ctx, e, o, nil)
}

// continueStarted continues a command that an earlier agent started. It returns false if that is
// impossible, and the caller must treat the command as interrupted or canceled.
func (r *Runner) continueStarted(ctx, running context.Context, e *journal.Entry, j *job) (handled bool) {
	if r.hasOnlyYielded(e.Key) {
		r.run(ctx, running, e, j, nil)
		return true
	}

	past, ok := r.loadProgress(e.Key)
	if !ok {
		return false
	}
	if past.Again != nil { // a step requested a reboot
		resumable, ended := r.resume(running, e.Key, past, j.ticket.Expires)
		if ended && departed(running) {
			// The agent keeps running, so the caller must give the canceled command a result.
			e.Cancel = r.cancelOf(e.Key)
			return false
		}
		if ended {
			return true // the next agent resumes it
		}
		if !resumable {
			return false
		}
	}

	r.cfg.Logger.Info("resuming command started by the previous agent process", "command", e.Command, "steps", len(past.Steps))
	r.run(ctx, running, e, j, past)
	return true
}

// startOrFinish runs a command from its first step as soon as it may start, or records why it never
// will. leftover describes how an earlier start ended, if there was one.
func (r *Runner) startOrFinish(ctx, running context.Context, e *journal.Entry, j *job, leftover string) {
	// Without a cancellation, execute has killed only the interrupted step.
	spared := e.Starts > 0 && e.Cancel == nil

	for {
		now, known := r.cfg.Clock.FleetTime()
		next := steer(e, j.ticket, j.doc.Idempotent, now, known)
		if next == courseInterrupt && r.completes(e, j.ticket, j, now) {
			next = courseRun
		}

		switch next {
		case courseCancelled:
			if spared {
				leftover = r.killLeftovers(ctx, e, true)
			}
			r.finish(ctx, e, cancelledOutcome(leftover), nil)
			return
		case courseLate:
			reason := tooLate(latestStart(e, j.ticket), now)
			r.finish(ctx, e, Outcome{State: fleet.DeliveryTimedOut, Code: -1, Reason: reason}, nil)
			return
		case courseInterrupt:
			r.finish(ctx, e, Outcome{State: fleet.Interrupted, Code: -1, Reason: leftover}, nil)
			return
		case courseRun:
			// The start must be durable before anything runs, or a crash could run the command twice.
			started := r.cfg.Now()
			err := r.cfg.Journal.Start(e.Key, started.UnixNano(), e.StartBy)
			if err == nil {
				e.Started = started.UnixNano()
				r.begun(e.Key)
				r.run(ctx, running, e, j, nil)
				return
			}
			if r.fatal(err) {
				return
			}
			r.cfg.Logger.Warn("failed to start command", "command", e.Command, "err", err)
		}

		// Wait for fleet time, the ticket's NotBefore or disk space. A cancellation also ends the wait.
		stopped := !sleep.For(running, retryDelay)
		e.Cancel = r.cancelOf(e.Key)
		if stopped && e.Cancel == nil {
			if departed(running) { // the host is leaving the fleet
				r.finish(ctx, e, cancelledOutcome(leftover), nil)
			}
			return
		}
	}
}

// loadJob parses an accepted command from its journal entry.
func (r *Runner) loadJob(e *journal.Entry) (*job, error) {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil {
		return nil, err
	}
	return r.prepare(e.Document, e.Parameters, t)
}

// killLeftovers kills the remaining processes of a command interrupted by a crash, and returns
// a human-readable reason. Unless the command was canceled, it leaves sessions alone and kills
// only the interrupted step, whose timeout is no longer enforced.
func (r *Runner) killLeftovers(ctx context.Context, e *journal.Entry, cancelled bool) string {
	reason := "the agent exited while the command was running"
	if boot, err := r.cfg.Boot(); err == nil && len(e.Spawned) > 0 && e.Spawned[0].Boot != boot {
		reason = "the host rebooted while the command was running"
	}
	if !r.awaitTransactions(ctx, e.Command) {
		return reason
	}

	kill := r.cfg.Kill
	spawned := e.Spawned
	if !cancelled {
		if isSession(e) || len(spawned) == 0 {
			return reason
		}
		kill = r.cfg.KillStep
		spawned = spawned[len(spawned)-1:]
	}

	killed := 0
	for _, s := range spawned {
		n, err := kill(ctx, process.Identity{PID: s.PID, Start: s.Start, Boot: s.Boot, Mark: s.Mark})
		killed += n
		if err != nil {
			r.cfg.Logger.Error("failed to kill leftover processes of command", "command", e.Command, "err", err)
			reason += "; " + err.Error()
		}
	}
	if killed > 0 {
		reason += fmt.Sprintf("; %d of its processes were still running and were killed", killed)
	}
	return reason
}

// run runs a started command, resuming from past if it is not nil, and journals the result.
func (r *Runner) run(ctx, running context.Context, e *journal.Entry, j *job, past *progress) {
	observer := r.observerOf(running, j)
	if observer != nil && observer.Skip.Reason != "" {
		r.finish(ctx, e, observer.Skip, &Detail{})
		r.removeDirs(e.Key)
		return
	}

	steps, outcomes, left := r.runSteps(running, e, j, past)
	if left {
		r.cfg.Logger.Info("leaving command running for the next agent process", "command", e.Command)
		return
	}

	whole := overall(j.steps, outcomes)
	r.show(observer, steps, whole)

	if whole.State == fleet.Cancelled || whole.State == fleet.Interrupted {
		// The command may have ended before its processes were reattached, or been canceled during a hangup.
		current, _ := r.cfg.Journal.Lookup(e.Key)
		cancelled := current.Cancel != nil
		missedCancel := cancelled && !Cancelled(running)
		if past != nil || missedCancel {
			r.killLeftovers(context.WithoutCancel(ctx), &current, cancelled)
		}
	}

	if whole.State == fleet.Interrupted && r.cancelOf(e.Key) != nil {
		// The agent was stopped at the same time. The journaled cancellation wins, as it would after a crash.
		whole.State = fleet.Cancelled
		whole.Reason = "cancelled; " + whole.Reason
	}
	if whole.State == fleet.Interrupted && j.doc.Idempotent && running.Err() != nil {
		r.cfg.Logger.Info("command will be run again", "command", e.Command)
		return
	}

	r.finish(ctx, e, whole, &Detail{Steps: steps})

	// An unfinished command needs its directories after an agent restart.
	if current, ok := r.cfg.Journal.Lookup(e.Key); !ok || current.Finished != nil {
		r.removeDirs(current.Key)
	}
}

// finish journals a command's result and hands it to the reporter. If the disk is full, it
// retries until ctx is done.
func (r *Runner) finish(ctx context.Context, e *journal.Entry, o Outcome, d *Detail) {
	f := journal.Finished{At: r.cfg.Now().UnixNano()}
	if d != nil {
		f.Detail = d.Encode()
		f.Blobs = d.Blobs()
		if _, err := r.cfg.Blobs.Cache(f.Detail); err != nil {
			r.cfg.Logger.Warn("failed to cache result details", "command", e.Command, "err", err)
		}
	}
	f.Result = r.sign(e.Key, e.Index, o, f.Detail, e.Started, time.Unix(0, f.At))

	for {
		err := r.cfg.Journal.Finish(e.Key, f)
		if err == nil {
			break
		}
		if r.fatal(err) {
			return
		}
		r.cfg.Logger.Warn("failed to write result to journal", "command", e.Command, "err", err)
		if !sleep.For(ctx, retryDelay) {
			return
		}
	}

	took := time.Duration(0)
	if e.Started != 0 {
		took = time.Duration(f.At - e.Started)
	}
	r.cfg.Logger.Info("command finished", "command", e.Command, "state", o.State.Details(), "code", o.Code, "dur", took,
		"reason", cut(o.Reason, maxReason))
	r.finished(e.Key)
}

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

// runSteps runs a document's steps in order and returns the results of those that it reached.
// left reports that the command is still running and the next agent will resume it.
func (r *Runner) runSteps(
	ctx context.Context, e *journal.Entry, j *job, past *progress,
) (details []StepDetail, outcomes []Outcome, left bool) {
	seq := &sequence{entry: e, job: j, past: past, siblings: NewSiblings(j.steps), inline: inlineBudget(len(j.steps))}

	// A failure to set up the run is reported as that of its first step.
	failSetup := func(err error) ([]StepDetail, []Outcome, bool) {
		o := failed("%v", err)
		first := r.detail(&j.steps[0], o, r.cfg.Now(), StreamDetail{}, StreamDetail{})
		return []StepDetail{first}, []Outcome{o}, false
	}

	resuming := past != nil
	if resuming {
		seq.restore(past)
	} else {
		detached, err := r.awaitUnattended(ctx, e)
		if detached {
			return nil, nil, true
		}
		if err != nil {
			return failSetup(err)
		}
	}

	var err error
	seq.dir, seq.dirPath, err = r.makeDir(e.Key, j.account, resuming)
	if err != nil {
		return failSetup(err)
	}
	defer seq.dir.Close() //nolint:errcheck // a directory handle has nothing to flush

	for i := len(seq.details); i < len(j.steps); i++ {
		detail, o, left := r.nextStep(ctx, seq, i)
		if left {
			return nil, nil, true
		}
		seq.details = append(seq.details, detail)
		seq.outcomes = append(seq.outcomes, o)

		if o.State == fleet.Interrupted || o.State == fleet.Cancelled {
			break
		}
		if err := r.endStep(e.Key, seq.details, seq.outcomes); err != nil {
			r.cfg.Logger.Warn("failed to save command progress", "command", e.Command, "err", err)
		}
	}
	return seq.details, seq.outcomes, false
}

// nextStep runs step i, unless it is skipped or the command was stopped. left is as in runSteps.
func (r *Runner) nextStep(ctx context.Context, seq *sequence, i int) (_ StepDetail, _ Outcome, left bool) {
	s := &seq.job.steps[i]
	reached := r.cfg.Now()
	notRun := func(o Outcome) (StepDetail, Outcome, bool) {
		return r.detail(s, o, reached, StreamDetail{}, StreamDetail{}), o, false
	}

	if end := before(seq.job.steps, seq.outcomes, r.cfg.Plugins.status(s.Action), platform()); end != nil {
		return notRun(*end)
	}
	if ctx.Err() != nil {
		if r.leaves(ctx) {
			return StepDetail{}, Outcome{}, true
		}
		return notRun(StoppedOutcome(ctx, -1))
	}

	kept, began, err := r.beginStep(seq.entry.Key, i)
	if err != nil {
		return notRun(failed("%v", err))
	}
	if seq.beforeReboot != nil {
		began = time.Unix(0, seq.beforeReboot.Started)
	}
	return r.performStep(ctx, seq, i, kept, began)
}

// performStep runs step i after beginStep, and reboots the host if the step requests it.
func (r *Runner) performStep(
	ctx context.Context, seq *sequence, i int, kept string, began time.Time,
) (_ StepDetail, o Outcome, left bool) {
	s := &seq.job.steps[i]

	// While the plugin runs, task.Start sets left if the agent detaches from one of its processes.
	task := r.newTask(seq, i, kept, &left)

	var stdout, stderr StreamDetail
	switch local := seq.job.local; {
	case seq.beforeReboot != nil && seq.past.pending(r.cfg.Boot):
		// Only the agent has restarted. Repeat the request for a reboot without running the step.
		o = after(s, Outcome{State: fleet.Failed, Code: seq.beforeReboot.Code})
		stdout, stderr = seq.beforeReboot.Stdout, seq.beforeReboot.Stderr
	case local != nil:
		task.Stdout, task.Stderr = local.Stdout, local.Stderr
		o = after(s, r.callPlugin(ctx, task))
		if !left { // a resumed step prints its output again
			local.StepEnded()
		}
	default:
		o, stdout, stderr = r.runStep(ctx, task, seq.beforeReboot, seq.inline)
	}

	if o.restart && r.cfg.Restart {
		soFar := r.detail(s, o, began, stdout, stderr)
		saved := newProgress(seq.details, seq.outcomes)
		saved.Again = &soFar
		if seq.past != nil {
			saved.Restarts = seq.past.Restarts
		}
		o, left = r.restart(ctx, seq.entry, seq.job, saved, o.Code)

		// A transaction must not stay half done, so its step runs again even without the reboot.
		_, transactional := r.cfg.Plugins[s.Action].(Transactional)
		if transactional && !left && o.State == fleet.Failed {
			task.NoReboot = o.Reason
			o, stdout, stderr = r.runStep(ctx, task, &soFar, seq.inline)
		}
		o.exits = true // later steps depend on the reboot
	}
	if left {
		return StepDetail{}, Outcome{}, true
	}

	seq.beforeReboot = nil
	seq.inline -= stdout.embedded() + stderr.embedded()
	return r.detail(s, o, began, stdout, stderr), o, false
}

// newTask returns the Task of step i, without its output streams. kept and left are as in starter.
func (r *Runner) newTask(seq *sequence, i int, kept string, left *bool) *Task {
	key := seq.entry.Key
	j := seq.job
	attended := r.attended(&j.steps[i])
	if attended {
		kept = "" // the step ends with the agent, so it needs no keeper
	}

	r.mu.Lock()
	operator := r.known[key].operator
	r.mu.Unlock()

	return &Task{
		Command:   key.Command,
		Attempt:   key.Attempt,
		Ticket:    seq.entry.Ticket,
		Step:      &j.steps[i],
		Number:    i,
		Siblings:  seq.siblings,
		Resumed:   seq.past != nil && hasEntries(kept),
		Operator:  operator,
		Account:   j.account,
		Env:       j.env,
		Limits:    r.cfg.Limits,
		Dir:       seq.dir,
		DirPath:   seq.dirPath,
		Carried:   j.carried,
		Tunnels:   j.parameters[document.Tunnels],
		Space:     r.cfg.Space,
		Exclusive: r.exclusive,
		Dismissed: r.dismissal(),
		Start:     r.starter(key, j, kept, attended, left),
		secret:    r.secret,
	}
}

func (r *Runner) detail(s *document.Step, o Outcome, began time.Time, stdout, stderr StreamDetail) StepDetail {
	d := StepDetail{
		Name:    s.Name,
		Plugin:  s.Action,
		State:   o.State,
		Skipped: o.Skipped,
		Code:    o.Code,
		Reason:  cut(o.Reason, maxReason),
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
// earlier result if it requested a reboot, or nil.
func (r *Runner) runStep(ctx context.Context, t *Task, beforeReboot *StepDetail, inline int) (o Outcome, stdout, stderr StreamDetail) {
	out := newCapture(r.cfg.Blobs, r.cfg.StreamCap)
	errs := newCapture(r.cfg.Blobs, r.cfg.StreamCap)
	if beforeReboot != nil {
		r.replay(out, beforeReboot.Stdout)
		r.replay(errs, beforeReboot.Stderr)
	}
	t.Stdout, t.Stderr = out, errs
	r.registerOutput(journal.Key{Command: t.Command, Attempt: t.Attempt}, t.Number, out, errs)

	o = r.callPlugin(ctx, t)

	stdout, outNote := out.finish("stdout", inline)
	stderr, errNote := errs.finish("stderr", inline-len(stdout.Inline))
	if r.cfg.KeepTails != nil && r.cfg.KeepTails() {
		// The tails share the rest of the budget, and stderr has priority.
		stderr.Tail = errs.end(&stderr, inline-stdout.embedded()-stderr.embedded())
		stdout.Tail = out.end(&stdout, inline-stdout.embedded()-stderr.embedded())
	}

	o = after(t.Step, o)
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
	return r.cfg.Plugins[t.Step.Action].Run(ctx, t)
}

// keeperDirs assigns directories to the keepers of one step's processes.
type keeperDirs struct {
	parent  string
	unnamed map[string]int // unnamed processes so far, by directory prefix
}

// next returns the directory for a process. Unless Spec.Kept names it, it is numbered in start
// order, so that a resumed step finds the same directories again.
func (d *keeperDirs) next(spec *process.Spec) string {
	name := spec.Kept
	if name == "" {
		prefix := keptPrefix(spec.Env)
		name = prefix + strconv.Itoa(d.unnamed[prefix])
		d.unnamed[prefix]++
	}
	return filepath.Join(d.parent, name)
}

// starter returns the function that starts a step's processes. Each process is journaled
// before it runs and marked, so that leftovers can be found after a crash. Keeper directories
// are created in kept; if it is empty, processes have no keeper. *left is set if a process
// outlives this agent.
func (r *Runner) starter(k journal.Key, j *job, kept string, attended bool, left *bool) process.Starter {
	keepers := &keeperDirs{parent: kept, unnamed: map[string]int{}}
	return func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		reattached := false // an earlier agent started this process
		if kept == "" {
			spec.Kept = ""
		} else {
			spec.Kept = keepers.next(&spec)
			spec.KeptOutput = r.cfg.StreamCap
			_, err := os.Lstat(spec.Kept)
			reattached = err == nil
		}

		env, _, err := document.OpenSecrets(spec.Env, func(name string, version uint32) (string, error) {
			if reattached { // the process has its environment already
				return "", nil
			}
			return r.secret(ctx, name, version)
		})
		if err != nil {
			return process.Exit{}, err
		}
		spec.Env = env

		spec.Mark = fmt.Sprintf("%s/%s/%d", r.cfg.Self, k.Command, k.Attempt)
		spec.Cgroups = r.cfg.Cgroups
		spec.SpareDaemons = attended
		spec.Limits.Tasks = r.cfg.Limits.Tasks
		spec.Limits.Memory = r.cfg.Limits.Memory
		spec.Limits.CPU = r.cfg.Limits.CPU
		if !j.account.Own {
			spec.User = j.account.Name
		}

		spec.Spawned = r.spawnHook(k, j, spec.Spawned)

		exit, err := r.cfg.Starter(ctx, spec)
		if errors.Is(err, process.ErrDetached) {
			*left = true
			_ = os.Remove(kept) // succeeds only if empty, which means that the step never started
		}
		printed(spec.Stdout, exit.Stdout)
		printed(spec.Stderr, exit.Stderr)
		return exit, err
	}
}

// spawnHook returns a Spec.Spawned that records a process, and then calls the plugin's own hook,
// which may be nil.
func (r *Runner) spawnHook(k journal.Key, j *job, plugin func(process.Identity) error) func(process.Identity) error {
	return func(id process.Identity) error {
		err := r.spawned(k, j, journal.Spawned{PID: id.PID, Start: id.Start, Boot: id.Boot, Mark: id.Mark})
		if err != nil {
			if r.cancelOf(k) != nil {
				r.stop(k) // cancel now, so that the step is reported as canceled rather than failed
			}
			r.fatal(err)
			return err
		}

		if plugin == nil {
			return nil
		}
		return plugin(id)
	}
}

func (r *Runner) secret(ctx context.Context, name string, version uint32) (string, error) {
	if r.cfg.Secret == nil {
		return "", fleet.Errorf(fleet.Unavailable, "secrets are not available on this host")
	}
	return r.cfg.Secret(ctx, name, version)
}

// dirName returns the name of a command's directory. It hashes the key so that untrusted input
// never becomes a path.
func dirName(k journal.Key) string {
	sum := sha256.Sum256([]byte(k.String()))
	if k.Attempt == localAttempt {
		return localPrefix + hex.EncodeToString(sum[:16])
	}
	return hex.EncodeToString(sum[:16])
}

// makeDir creates a command's directory, or opens the existing one when resuming. removeDirs
// removes it.
func (r *Runner) makeDir(k journal.Key, owner process.Account, resuming bool) (dir *os.Root, path string, err error) {
	name := dirName(k)
	if !resuming {
		r.removeDirs(k) // left over from a run that crashed
		if kept := r.keepName(k); kept != "" {
			if err := r.dir.Mkdir(kept, 0o700); err != nil {
				return nil, "", err
			}
		}
	}

	err = process.MakeDir(r.dir, name, owner)
	reused := resuming && errors.Is(err, fs.ErrExist)
	if err != nil && !reused {
		return nil, "", err
	}
	if dir, err = r.dir.OpenRoot(name); err != nil {
		return nil, "", fmt.Errorf("open command directory: %w", err)
	}
	return dir, filepath.Join(r.cfg.Dir, name), nil
}

// removeDirs removes a command's files from the work directory.
func (r *Runner) removeDirs(k journal.Key) {
	for _, name := range []string{dirName(k), r.keepName(k), restartName(k), yieldingName(k)} {
		if name == "" {
			continue
		}
		if err := rmtree.In(r.dir, name); err != nil {
			r.cfg.Logger.Warn("failed to remove command directory", "command", k.Command, "err", err)
		}
	}
}

// isCommandEntry reports whether a command created an entry. The directory can predate fleet.
func isCommandEntry(e fs.DirEntry) bool {
	name, suffix, _ := strings.Cut(strings.TrimPrefix(e.Name(), localPrefix), ".")
	if _, err := hex.DecodeString(name); err != nil || len(name) != 32 {
		return false // not from dirName
	}
	return e.IsDir() || strings.HasPrefix(suffix, "restart")
}

// sweep removes the directories that a crash left.
func (r *Runner) sweep() {
	entries, err := fs.ReadDir(r.dir.FS(), ".")
	if err != nil {
		r.cfg.Logger.Warn("failed to list old command directories", "err", err)
		return
	}

	kept := r.keptDirs()
	for _, e := range entries {
		if !isCommandEntry(e) || strings.HasPrefix(e.Name(), localPrefix) || slices.Contains(kept, e.Name()) {
			continue // not ours, or its command is still running
		}
		if err := rmtree.In(r.dir, e.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.cfg.Logger.Warn("failed to remove old command directory", "err", err)
		}
	}
}
