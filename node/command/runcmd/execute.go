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
	t, j, err := r.loadJob(&e)
	leftover, spared := "", e.Starts > 0 && e.Cancel == nil
	if e.Starts > 0 {
		if err == nil && e.Cancel == nil {
			if r.hasOnlyYielded(k) {
				r.run(ctx, running, &e, j, nil)
				return
			}
			past, ok := r.loadProgress(k)
			if ok && past.Again != nil {
				var ended bool
				if ok, ended = r.resume(running, k, past, t.Expires); ended {
					return
				}
			}
			if ok {
				r.cfg.Logger.Info("resuming command started by the previous agent process", "command", k.Command, "steps", len(past.Steps))
				r.run(ctx, running, &e, j, past)
				return
			}
		}
		leftover = r.killLeftovers(ctx, &e, e.Cancel != nil)
		r.removeDirs(k)
	}
	if err != nil {
		// The command parsed when it was accepted, but this release may parse it differently.
		o := Outcome{State: fleet.Undeliverable, Code: -1, Reason: err.Error()}
		switch {
		case e.Cancel != nil:
			o = cancelledOutcome(leftover)
		case e.Starts > 0:
			o = Outcome{State: fleet.Interrupted, Code: -1, Reason: leftover}
		}
		r.finish(ctx, &e, o, nil)
		return
	}
	for {
		now, known := r.cfg.Clock.FleetTime()
		next := steer(&e, t, j.doc.Idempotent, now, known)
		if next == courseInterrupt && r.completes(&e, t, j, now) {
			next = courseRun
		}
		switch next {
		case courseCancelled:
			if spared {
				leftover = r.killLeftovers(ctx, &e, true)
			}
			r.finish(ctx, &e, cancelledOutcome(leftover), nil)
			return
		case courseLate:
			r.finish(ctx, &e, Outcome{State: fleet.DeliveryTimedOut, Code: -1, Reason: tooLate(latestStart(&e, t), now)}, nil)
			return
		case courseInterrupt:
			r.finish(ctx, &e, Outcome{State: fleet.Interrupted, Code: -1, Reason: leftover}, nil)
			return
		case courseRun:
			started := r.cfg.Now()
			err := r.cfg.Journal.Start(k, started.UnixNano(), e.StartBy)
			if err == nil {
				e.Started = started.UnixNano()
				r.begun(k)
				r.run(ctx, running, &e, j, nil)
				return
			}
			if r.fatal(err) {
				return
			}
			r.cfg.Logger.Warn("failed to start command", "command", k.Command, "err", err)
		}
		// A cancellation also ends the wait.
		paused := sleep.For(running, retryDelay)
		if e.Cancel = r.cancelOf(k); !paused && e.Cancel == nil {
			if departed(running) { // the host is leaving the fleet
				r.finish(ctx, &e, cancelledOutcome(leftover), nil)
			}
			return
		}
	}
}

// loadJob parses an accepted command from its journal entry.
func (r *Runner) loadJob(e *journal.Entry) (*ticket.Ticket, *job, error) {
	t, err := ticket.ParseUnverified(e.Ticket)
	if err != nil {
		return nil, nil, err
	}
	j, err := r.prepare(e.Document, e.Parameters, t)
	return t, j, err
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
	kill, spawned := r.cfg.Kill, e.Spawned
	if !cancelled {
		if isSession(e) || len(spawned) == 0 {
			return reason
		}
		kill, spawned = r.cfg.KillStep, spawned[len(spawned)-1:]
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
		now, _ := r.cfg.Journal.Lookup(e.Key)
		// The command may have ended before its processes were reattached, or been canceled during a hangup.
		if past != nil || now.Cancel != nil && !Cancelled(running) {
			r.killLeftovers(context.WithoutCancel(ctx), &now, now.Cancel != nil)
		}
	}
	if whole.State == fleet.Interrupted && r.cancelOf(e.Key) != nil {
		// The agent was stopped at the same time. The journaled cancellation wins, as it would after a crash.
		whole.State, whole.Reason = fleet.Cancelled, "cancelled; "+whole.Reason
	}
	if whole.State == fleet.Interrupted && j.doc.Idempotent && running.Err() != nil {
		r.cfg.Logger.Info("command will be run again", "command", e.Command)
		return
	}
	r.finish(ctx, e, whole, &Detail{Steps: steps})
	if e, ok := r.cfg.Journal.Lookup(e.Key); !ok || e.Finished != nil { // an unfinished command needs its directories after an agent restart
		r.removeDirs(e.Key)
	}
}

// finish journals a command's result and hands it to the reporter. If the disk is full, it
// retries until ctx is done.
func (r *Runner) finish(ctx context.Context, e *journal.Entry, o Outcome, d *Detail) {
	f := journal.Finished{At: r.cfg.Now().UnixNano()}
	if d != nil {
		f.Detail, f.Blobs = d.Encode(), d.Blobs()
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

// runSteps runs a document's steps in order and returns the results of those that it reached.
// left reports that the command is still running and the next agent will resume it.
func (r *Runner) runSteps(ctx context.Context, e *journal.Entry, j *job, past *progress) (details []StepDetail, outcomes []Outcome, left bool) {
	k := e.Key
	var dir *os.Root
	var path string
	var err error
	if past == nil {
		if left, err = r.awaitUnattended(ctx, e); left {
			return nil, nil, true
		}
	}
	if err == nil {
		dir, path, err = r.makeDir(k, j.account, past != nil)
	}
	if err != nil {
		o := failed("%v", err)
		return []StepDetail{r.detail(&j.steps[0], o, r.cfg.Now(), StreamDetail{}, StreamDetail{})}, []Outcome{o}, false
	}
	defer dir.Close() //nolint:errcheck // a directory handle has nothing to flush
	inline, siblings := inlineBudget(len(j.steps)), NewSiblings(j.steps)
	var beforeReboot *StepDetail
	restarts := 0
	if past != nil {
		beforeReboot, restarts = past.Again, past.Restarts
		details, outcomes = past.Steps, past.outcomes()
		for _, d := range details {
			inline -= d.Stdout.embedded() + d.Stderr.embedded()
		}
	}
	for i := len(details); i < len(j.steps); i++ {
		s := &j.steps[i]
		began := r.cfg.Now()
		var stdout, stderr StreamDetail
		var o Outcome
		if end := before(j.steps, outcomes, r.cfg.Plugins.status(s.Action), platform()); end != nil {
			o = *end
		} else if ctx.Err() != nil {
			if r.leaves(ctx) {
				return nil, nil, true
			}
			o = StoppedOutcome(ctx, -1)
		} else if kept, at, err := r.beginStep(k, i); err != nil {
			o = failed("%v", err)
		} else {
			began = at
			if r.attended(s) {
				kept = ""
			}
			task := &Task{
				Command: k.Command, Attempt: k.Attempt, Ticket: e.Ticket, Exclusive: r.exclusive, Dismissed: r.dismissal(), Step: s, Number: i, Account: j.account, Env: j.env, Limits: r.cfg.Limits,
				Dir: dir, DirPath: path, Carried: j.carried, Space: r.cfg.Space, Start: r.starter(k, j, kept, r.attended(s), &left),
				Tunnels: j.parameters[document.Tunnels], secret: r.secret, Siblings: siblings, Resumed: past != nil && hasEntries(kept),
			}
			r.mu.Lock()
			task.Operator = r.known[k].operator
			r.mu.Unlock()
			if beforeReboot != nil {
				began = time.Unix(0, beforeReboot.Started)
			}
			switch {
			case beforeReboot != nil && past.pending(r.cfg.Boot):
				o, stdout, stderr = after(s, Outcome{State: fleet.Failed, Code: beforeReboot.Code}), beforeReboot.Stdout, beforeReboot.Stderr
			case j.local != nil:
				task.Stdout, task.Stderr = j.local.Stdout, j.local.Stderr
				if o = after(s, r.callPlugin(ctx, task)); !left { // a resumed step prints its output again
					j.local.StepEnded()
				}
			default:
				o, stdout, stderr = r.runStep(ctx, task, beforeReboot, inline)
			}
			if o.restart && r.cfg.Restart {
				so := r.detail(s, o, began, stdout, stderr)
				p := newProgress(details, outcomes)
				p.Again, p.Restarts = &so, restarts
				o, left = r.restart(ctx, e, j, p, o.Code)
				if _, open := r.cfg.Plugins[s.Action].(Transactional); open && !left && o.State == fleet.Failed {
					task.NoReboot = o.Reason
					o, stdout, stderr = r.runStep(ctx, task, &so, inline)
				}
				o.exits = true // later steps depend on the reboot
			}
			if left {
				return nil, nil, true
			}
			beforeReboot = nil
			inline -= stdout.embedded() + stderr.embedded()
		}
		details = append(details, r.detail(s, o, began, stdout, stderr))
		outcomes = append(outcomes, o)
		if o.State == fleet.Interrupted || o.State == fleet.Cancelled {
			break
		}
		if err := r.endStep(k, details, outcomes); err != nil {
			r.cfg.Logger.Warn("failed to save command progress", "command", k.Command, "err", err)
		}
	}
	return details, outcomes, false
}

func (r *Runner) detail(s *document.Step, o Outcome, began time.Time, stdout, stderr StreamDetail) StepDetail {
	d := StepDetail{
		Name: s.Name, Plugin: s.Action, State: o.State, Skipped: o.Skipped, Code: o.Code, Reason: cut(o.Reason, maxReason),
		Stdout: stdout, Stderr: stderr,
	}
	if !o.Skipped {
		d.Started, d.Ended = began.UnixNano(), r.cfg.Now().UnixNano()
	}
	return d
}

// runStep runs one step with its plugin and captures its output. beforeReboot is the step's
// earlier result if it requested a reboot, or nil.
func (r *Runner) runStep(ctx context.Context, t *Task, beforeReboot *StepDetail, inline int) (o Outcome, stdout, stderr StreamDetail) {
	out, errs := newCapture(r.cfg.Blobs, r.cfg.StreamCap), newCapture(r.cfg.Blobs, r.cfg.StreamCap)
	if beforeReboot != nil {
		r.replay(out, beforeReboot.Stdout)
		r.replay(errs, beforeReboot.Stderr)
	}
	t.Stdout, t.Stderr = out, errs
	r.registerOutput(journal.Key{Command: t.Command, Attempt: t.Attempt}, t.Number, out, errs)
	o = r.callPlugin(ctx, t)
	stdout, note := out.finish("stdout", inline)
	stderr, note2 := errs.finish("stderr", inline-len(stdout.Inline))
	if r.cfg.KeepTails != nil && r.cfg.KeepTails() {
		stderr.Tail = errs.end(&stderr, inline-stdout.embedded()-stderr.embedded())
		stdout.Tail = out.end(&stdout, inline-stdout.embedded()-stderr.embedded())
	}
	o = after(t.Step, o)
	for _, n := range []string{note, note2} {
		if n != "" {
			r.cfg.Logger.Warn("failed to store output", "command", t.Command, "err", n)
			o.Reason = strings.TrimPrefix(o.Reason+"; "+n, "; ")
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

// starter returns the function that starts a step's processes. Each process is journaled
// before it runs and marked, so that leftovers can be found after a crash. Keeper directories
// are created in kept, numbered in start order unless Spec.Kept names one. *left is set if a process outlives this agent.
func (r *Runner) starter(k journal.Key, j *job, kept string, attended bool, left *bool) process.Starter {
	begun := map[string]int{}
	return func(ctx context.Context, spec process.Spec) (process.Exit, error) {
		reattached, name := false, spec.Kept
		if spec.Kept = ""; kept != "" {
			if prefix := keptPrefix(spec.Env); name == "" {
				name = prefix + strconv.Itoa(begun[prefix])
				begun[prefix]++
			}
			spec.Kept, spec.KeptOutput = filepath.Join(kept, name), r.cfg.StreamCap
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
		spec.Cgroups, spec.SpareDaemons = r.cfg.Cgroups, attended
		spec.Limits.Tasks, spec.Limits.Memory, spec.Limits.CPU = r.cfg.Limits.Tasks, r.cfg.Limits.Memory, r.cfg.Limits.CPU
		if !j.account.Own {
			spec.User = j.account.Name
		}
		plugin := spec.Spawned
		spec.Spawned = func(id process.Identity) error {
			err := r.spawned(k, j, journal.Spawned{PID: id.PID, Start: id.Start, Boot: id.Boot, Mark: id.Mark})
			if err != nil && r.cancelOf(k) != nil {
				r.stop(k) // cancel now, so that the step is reported as canceled rather than failed
			}
			r.fatal(err)
			if err == nil && plugin != nil {
				err = plugin(id)
			}
			return err
		}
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
	if err := process.MakeDir(r.dir, name, owner); err != nil && !(resuming && errors.Is(err, fs.ErrExist)) {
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
	_, err := hex.DecodeString(name)
	return err == nil && len(name) == 32 && (e.IsDir() || strings.HasPrefix(suffix, "restart"))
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
