package runcmd

// Local runs are those that a host starts by itself, to apply its associations (scheduled documents).
// Their steps run like those of a command, with the same limits, and can outlive a restart of the
// agent. But no voter orders them or waits for them, so they have no signed ticket, no journal entry
// and no signed result.

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/association"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

const (
	localAttempt = math.MaxUint32 // attempt number in the key of a local run
	localPrefix  = "local-"       // prefix of local run directories, which sweep and older releases ignore
)

// ErrBusy means that a local run cannot start now: the agent is starting, stopping, being
// replaced or installing patches.
var ErrBusy = errors.New("the agent cannot start a run now")

// Observer receives the output and the outcome of a run.
type Observer struct {
	Stdout, Stderr io.Writer // must not fail
	StepEnded      func()    // separates the output of steps

	Hooks Hooks // may be nil
	Turn  Turn  // for a run without hooks; may be nil

	// Done receives the outcome. It is not called if the run is left to resume after an agent restart.
	Done func(Outcome)

	// Skip, if it has a reason, is the outcome to report without running a rollout's command.
	// The other fields are then unused.
	Skip Outcome
}

// Local is a local run. It is not journaled, so the caller must persist its state.
type Local struct {
	Association string
	ID          fleet.CommandID
	Document    []byte
	Parameters  []byte // as in a Delivery
	RunAs       string

	// Resume continues a run that started before an agent restart. If that is impossible, the
	// run's last process, Leftover, is killed and the outcome is Interrupted.
	Resume   bool
	Leftover *journal.Spawned

	// Starting is called before the first step of a new run, and Spawned before each process
	// runs. After an error, nothing starts.
	Starting func() error
	Spawned  func(journal.Spawned) error

	Observer
}

func localKey(id fleet.CommandID) journal.Key { return journal.Key{Command: id, Attempt: localAttempt} }

// Local reports whether the host started the step by itself, and not for a command or a rollout.
func (t *Task) Local() bool { return t.Attempt == localAttempt }

// RunLocal runs a document. If ctx ends, the run is left to resume after an agent restart. The
// outcome Undeliverable means that nothing ran, because a secret or an account could not be
// looked up, or Hooks.Before failed with the kind Unavailable. The only errors are ErrBusy and
// those from l.Starting.
func (r *Runner) RunLocal(ctx context.Context, l Local) error {
	k := localKey(l.ID)
	running, ok := r.enterLocal(ctx, k, l.Resume)
	if !ok {
		return ErrBusy
	}
	defer r.locals.Done()
	defer r.releaseLocalSlot(k)
	unwatch := context.AfterFunc(ctx, func() { r.stopLocal(k) })
	defer unwatch()

	e := &journal.Entry{Key: k} // only for the code that is shared with commands; it is never stored
	if l.Resume {
		r.resumeLocal(running, e, &l)
		return nil
	}
	return r.startLocal(running, e, &l)
}

// startLocal runs a new local run. It returns only the error of l.Starting; l.Done receives all
// other failures.
func (r *Runner) startLocal(ctx context.Context, e *journal.Entry, l *Local) error {
	j, err := r.prepareLocal(l)
	if err != nil {
		l.Done(unpreparedOutcome(ctx, err))
		return nil
	}
	if err := r.checkSecrets(ctx, j); err != nil {
		l.Done(unpreparedOutcome(ctx, err))
		return nil
	}

	if err := l.Starting(); err != nil {
		return err
	}
	r.runLocalSteps(ctx, e, j, nil)
	return nil
}

// unpreparedOutcome returns the outcome of a local run that failed before its first step. It is
// Undeliverable if the cause is temporary.
func unpreparedOutcome(ctx context.Context, err error) Outcome {
	o := failed("%v", err)
	if fleet.KindOf(err) == fleet.Unavailable || ctx.Err() != nil {
		o.State = fleet.Undeliverable
	}
	return o
}

// resumeLocal continues a local run that an earlier agent started, or ends it as interrupted.
func (r *Runner) resumeLocal(ctx context.Context, e *journal.Entry, l *Local) {
	j, err := r.prepareLocal(l)
	past, ok := r.loadProgress(e.Key)
	if err != nil || !ok {
		r.interruptLocal(ctx, e, l)
		return
	}

	requestedReboot := past.Again != nil
	if requestedReboot && !r.continueAfterRestart(e.Key, past) {
		r.interruptLocal(ctx, e, l)
		return
	}
	r.runLocalSteps(ctx, e, j, past)
}

// prepareLocal is like prepare, with an unsigned ticket that has only the run's ID and account.
func (r *Runner) prepareLocal(l *Local) (*job, error) {
	j, err := r.prepare(l.Document, l.Parameters, &ticket.Ticket{Command: l.ID, RunAs: l.RunAs})
	if err != nil {
		return nil, err
	}
	j.local = l
	return j, nil
}

// runLocalSteps runs the remaining steps and reports the outcome, unless the run is left to the next agent.
func (r *Runner) runLocalSteps(ctx context.Context, e *journal.Entry, j *job, past *progress) {
	result := r.runDocument(ctx, ctx, e, j, past, &j.local.Observer) // only the agent's shutdown stops a local run
	if !result.detached {
		j.local.Done(result.whole)
		r.removeLocalRun(e.Key)
	}
}

// interruptLocal ends a local run that cannot be resumed. If ctx ends first, it leaves that to the next agent.
func (r *Runner) interruptLocal(ctx context.Context, e *journal.Entry, l *Local) {
	if l.Leftover != nil {
		e.Spawned = []journal.Spawned{*l.Leftover}
	}
	const cancelled = false
	reason := r.killLeftovers(ctx, e, cancelled)
	if ctx.Err() != nil {
		return
	}

	r.removeLocalRun(e.Key)
	l.Done(Outcome{State: fleet.Interrupted, Code: noExitCode, Reason: reason})
}

// checkSecrets returns an error if a job needs a secret while no voter is reachable and the
// cache has expired. Checking first keeps earlier steps from changing the host.
func (r *Runner) checkSecrets(ctx context.Context, j *job) error {
	values := slices.Concat(slices.Collect(maps.Values(j.parameters))...)

	// OpenSecrets is used only to visit each reference to a secret, so its results are ignored.
	var unavailable error
	_, _, _ = document.OpenSecrets(values, func(name string, version uint32) (string, error) {
		if unavailable == nil {
			if _, err := r.secret(ctx, name, version); fleet.KindOf(err) == fleet.Unavailable {
				unavailable = fleet.Errorf(fleet.Unavailable, "cannot read the secret %s: %v", name, err)
			}
		}
		return "", nil // other errors fail the step that uses it
	})
	return unavailable
}

// enterLocal counts a local run among the running commands, so that reboots and upgrades wait for it.
func (r *Runner) enterLocal(ctx context.Context, k journal.Key, resumed bool) (context.Context, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !r.serving || ctx.Err() != nil {
		return nil, false
	}

	// No new run starts while a step holds or awaits exclusive access, or a command installs patches.
	blocked := r.exclusiveWake != nil || r.ownerLocked() != ""
	if blocked && !resumed {
		return nil, false
	}

	// The end of ctx must not kill the run's processes. RunLocal calls stopLocal to detach from them instead.
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	r.running[k] = stop
	r.locals.Add(1)
	return running, true
}

// releaseLocalSlot frees the concurrency slot of a local run, and wakes the queue so that a waiting
// command can use the slot.
func (r *Runner) releaseLocalSlot(k journal.Key) {
	r.removeRunning(k)
	signal(r.wake)
}

// stopLocal detaches from a local run, so that it can resume after an agent restart.
func (r *Runner) stopLocal(k journal.Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if stop := r.running[k]; stop != nil {
		stop(process.ErrDetached)
	}
}

// serveLocal allows local runs to start.
func (r *Runner) serveLocal() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.serving = true
}

// detachLocalRuns detaches from all local runs, so that they can resume after an agent restart.
func (r *Runner) detachLocalRuns() {
	r.mu.Lock()
	r.serving = false
	for k, stop := range r.running {
		if k.Attempt == localAttempt {
			stop(process.ErrDetached)
		}
	}
	r.mu.Unlock()
	r.locals.Wait()
}

// SweepLocal removes the directories of all local runs but those that will be resumed.
// Call it before the first RunLocal.
func (r *Runner) SweepLocal(resumed []fleet.CommandID) {
	r.removeLocalDirs(func(name string) bool {
		for _, id := range resumed {
			if strings.HasPrefix(name, dirName(localKey(id))) {
				return false
			}
		}
		return true
	})
}

// removeLocalRun removes the files of one local run, including those from before a reboot.
func (r *Runner) removeLocalRun(k journal.Key) {
	r.removeLocalDirs(func(name string) bool { return strings.HasPrefix(name, dirName(k)) })
}

func (r *Runner) removeLocalDirs(which func(name string) bool) {
	entries, err := fs.ReadDir(r.dir.FS(), ".")
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), localPrefix) && isCommandEntry(e) && which(e.Name()) {
			err = errors.Join(err, rmtree.In(r.dir, e.Name()))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrClosed) {
		r.cfg.Logger.Warn("failed to remove directory of local run", "err", err)
	}
}

// recordProcess records a process before it runs.
func (r *Runner) recordProcess(k journal.Key, j *job, s journal.Spawned) error {
	if j.local != nil {
		return j.local.Spawned(s)
	}
	return r.cfg.Journal.Spawn(k, s)
}

// observerOf returns the observer of a command with which the voters roll out an association, or nil
// for an ordinary command. A parameter marks such a command. An operator could set it too, so it counts
// only with a derived command ID, which only the voters can use.
func (r *Runner) observerOf(ctx context.Context, k journal.Key, j *job) *Observer {
	if names, releases := j.parameters[document.ReleaseDrain]; releases {
		return &Observer{Skip: r.releaseDrain(ctx, j, names)}
	}

	mark := j.parameters[document.Association]
	if mark == nil || r.cfg.Rollout == nil || !fleet.IsDerivedID(string(j.ticket.Command)) {
		return nil
	}

	if parsed, ok := association.MarkOf(mark); ok {
		r.setAwaitedAssociation(k, parsed.Name)
		defer r.setAwaitedAssociation(k, "")
	}
	return r.cfg.Rollout(ctx, j.ticket, mark, j.parameters)
}

// releaseDrain returns the outcome of a command with the parameter document.ReleaseDrain. A role that is
// limited to some documents does not allow that parameter, so the sender could run any script as root.
func (r *Runner) releaseDrain(ctx context.Context, j *job, names []string) Outcome {
	if len(names) != 1 || !j.account.Own || r.cfg.Release == nil {
		return Outcome{State: fleet.Failed, Code: -1, Reason: "releasing a host requires root, and one association"}
	}
	return r.cfg.Release(ctx, names[0])
}

// notifyObserver gives an observer, which may be nil, the output and outcome of a command.
func (r *Runner) notifyObserver(o *Observer, steps []StepDetail, whole Outcome) {
	if o == nil {
		return
	}
	for i := range steps {
		r.copyStream(o.Stdout, steps[i].Stdout)
		r.copyStream(o.Stderr, steps[i].Stderr)
		o.StepEnded()
	}
	o.Done(whole)
}
