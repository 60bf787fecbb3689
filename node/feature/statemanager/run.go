package statemanager

// An association runs on a host in two ways. The host starts a "local" run itself, when the schedule
// is due. A "rollout" is a command with which the voters try out a changed association; this file
// only observes that command, and records its result.
//
// Runs of one association must not overlap, so both kinds reserve its name in k.busy.

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"time"

	"fleet/node/command/journal"
	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

const (
	// startWait is how long the agent waits for the voters at startup before it runs its stored
	// list, which may be stale.
	startWait = 15 * time.Second

	// Due associations run one after another, by name. A run that takes longer than overlapAfter
	// no longer delays the next, up to maxParallel.
	overlapAfter = 30 * time.Second
	maxParallel  = 3

	clockCheck = 30 * time.Second // the wall clock can be set, and a host can sleep
	busyRetry  = time.Second
)

// schedule starts the runs that are due, in wg, until stop is closed. Only ctx ends those in progress.
func (k *Reconciler) schedule(ctx context.Context, stop <-chan struct{}, wg *sync.WaitGroup) {
	began := time.Now()
	k.resume(ctx, wg)
	for {
		wait := k.startDue(ctx, wg, began)
		signal(k.send) // wake sendReceipts, in case a run has ended

		var timeout <-chan time.Time
		if wait > 0 {
			timeout = time.After(wait)
		}
		select {
		case <-stop:
			return
		case <-k.wake:
		case <-timeout:
		}
	}
}

// untilWoken is the result of startDue if the scheduler needs no timer.
const untilWoken time.Duration = 0

// startDue starts at most one run, and returns how long to wait before the next call. began is
// when the scheduler started.
func (k *Reconciler) startDue(ctx context.Context, wg *sync.WaitGroup, began time.Time) (wait time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.reportLocked()

	if len(k.list.Assignments) == 0 {
		return untilWoken
	}
	if left := startWait - time.Since(began); left > 0 && k.confirmedAtLocked().IsZero() {
		return left // the voters have not confirmed the stored list yet
	}
	if k.host.Halted() {
		return busyRetry
	}

	wait = k.queueLocked()

	// Start nothing while another local run is younger than overlapAfter.
	locals := 0
	for _, b := range k.busy {
		if !b.local {
			continue
		}
		if left := overlapAfter - time.Since(b.since); left > 0 {
			return min(wait, left)
		}
		locals++
	}

	if len(k.waiting) > 0 && locals < maxParallel {
		a := k.list.Find(k.waiting[0])
		k.waiting = k.waiting[1:]
		r := run{
			AssociationRun: fleet.AssociationRun{CommandId: fleet.CommandID(fleet.RandomID()), Version: a.Version},
			Revision:       a.Revision,
			Job:            a.Job,
			Groups:         k.groups[a.Name],
		}
		const resume = false
		k.startLocked(ctx, wg, a.Name, r, resume)
	}
	return min(wait, overlapAfter)
}

// queueLocked puts the due associations in k.waiting. It returns the time until the next one is due.
func (k *Reconciler) queueLocked() time.Duration {
	var due []string
	wait := clockCheck
	for i := range k.list.Assignments {
		s := k.situationLocked(&k.list.Assignments[i])
		switch next, _ := s.plan(); {
		case next.IsZero() || k.busy[s.Name] != nil: // not scheduled, or already running
		case next.After(s.now):
			wait = min(wait, next.Sub(s.now))
		default:
			due = append(due, s.Name)
		}
	}

	// Associations that are already waiting keep their positions, so that none is starved.
	k.waiting = slices.DeleteFunc(k.waiting, func(name string) bool { return !slices.Contains(due, name) })
	added := slices.DeleteFunc(due, func(name string) bool { return slices.Contains(k.waiting, name) })
	k.waiting = append(k.waiting, added...)
	return wait
}

// resume continues the local runs that were in progress when the agent last stopped.
func (k *Reconciler) resume(ctx context.Context, wg *sync.WaitGroup) {
	k.mu.Lock()
	defer k.mu.Unlock()

	open := map[string]run{}
	var ids []fleet.CommandID
	for name, r := range k.records {
		if last := r.last(); last != nil && last.isOpen() && !last.Rollout {
			open[name] = *last
			ids = append(ids, last.CommandId)
		}
	}

	k.host.Runner().SweepLocal(ids)
	for name, r := range open {
		const resume = true
		k.startLocked(ctx, wg, name, r, resume)
	}
}

// activity is a run in progress.
type activity struct {
	local bool
	since time.Time     // monotonic
	ended chan struct{} // closed by release

	groups string // run.Groups of a rollout
}

func newActivity(local bool) *activity {
	return &activity{local: local, since: time.Now(), ended: make(chan struct{})}
}

func (k *Reconciler) release(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.busy[name].ended)
	delete(k.busy, name)
	signal(k.wake)
}

// startLocked starts a local run in wg, or resumes one that an earlier agent left open.
func (k *Reconciler) startLocked(ctx context.Context, wg *sync.WaitGroup, name string, r run, resume bool) {
	if k.busy[name] == nil { // New reserves the name for a run that will be resumed
		const local = true
		k.busy[name] = newActivity(local)
	}

	list := k.list
	wg.Go(func() {
		defer k.release(name)
		if !resume && !k.mayStart(ctx, list, name) {
			return
		}

		// If the runner is busy, a new run stays due and is scheduled again. A resumed run is not
		// scheduled, so it keeps trying here.
		err := k.runLocal(ctx, name, r, resume)
		for resume && errors.Is(err, runcmd.ErrBusy) && sleep.For(ctx, busyRetry/10) {
			err = k.runLocal(ctx, name, r, resume)
		}

		switch {
		case errors.Is(err, runcmd.ErrBusy):
			sleep.For(ctx, busyRetry) // release wakes the scheduler, which would retry at once
		case err != nil:
			r.Retry = !resume // a resumed run may already have changed the host
			k.finish(name, r, fleet.SyncUnknown, err.Error())
		}
	})
}

// runLocal runs the job of r. The runner's callbacks update r and store it at each stage, so that
// the next agent can resume the run.
func (k *Reconciler) runLocal(ctx context.Context, name string, r run, resume bool) error {
	job, err := k.files.job(r.Job)
	if err != nil {
		signal(k.fetch)
		return fmt.Errorf("cannot read the stored document: %w", err)
	}

	if !resume {
		r.Started = fleet.InstantOf(k.host.Now().UnixNano())
		r.Boot = k.boot
	}
	out := newOutput(job.Parameters)
	if r.Report != nil {
		out.report = *r.Report
	}

	observer := out.observer(func(o runcmd.Outcome) {
		// A run without a result is repeated only if that is safe.
		switch o.State {
		case fleet.Interrupted:
			d, err := document.Parse(job.Document)
			r.Retry = err == nil && d.Idempotent
		case fleet.Undeliverable:
			r.Retry = true
		}
		r.Boot = k.boot // the run may have rebooted the host
		k.storeOutcome(name, r, o, out)
	})

	observer.Hooks = k.hooksFor(name, r, job.Parameters, out)

	// Store the changes after each step, so that a resumed run still reports them.
	observer.StepEnded = func() {
		out.endLine()
		soFar := out.reported()
		if len(soFar.Changes) == 0 || reflect.DeepEqual(r.Report, &soFar) {
			return
		}
		r.Report = &soFar
		if err := k.begin(name, r); err != nil {
			k.log.Warn("failed to record association run", "association", name, "err", err)
		}
	}

	return k.host.Runner().RunLocal(ctx, runcmd.Local{
		Association: name,
		ID:          r.CommandId,
		Document:    job.Document,
		Parameters:  wire.MustMarshal(job.Parameters),
		RunAs:       job.RunAs,
		Resume:      resume,
		Leftover:    r.Spawned,
		Starting:    func() error { return k.begin(name, r) },
		Spawned: func(s journal.Spawned) error {
			r.Spawned = &s
			return k.begin(name, r)
		},
		Observer: observer,
	})
}

// Rollout implements runcmd.Config.Rollout. It waits until no other run of the association is open.
// The returned observer records the command as a run, and then releases the association. It is nil
// if values do not mark the command as a rollout, or if ctx ends first.
func (k *Reconciler) Rollout(ctx context.Context, t *ticket.Ticket, values []string, parameters map[string][]string) *runcmd.Observer {
	mark, ok := association.MarkOf(values)
	if !ok {
		return nil
	}

	waited, ok := k.acquire(ctx, mark.Name)
	if !ok {
		return nil
	}
	if waited { // the voters may have withdrawn the command in the meantime
		if reason := k.fetchWithdrawalReason(ctx, t.Command); reason != "" {
			k.release(mark.Name)
			return &runcmd.Observer{Skip: runcmd.Outcome{State: fleet.Cancelled, Reason: "not started: " + reason}}
		}
	}
	if k.ranBeforeRestore(t, mark, parameters) {
		k.release(mark.Name)
		return &runcmd.Observer{Skip: runcmd.Outcome{State: fleet.Success, Reason: "the host ran this job before the restore"}}
	}

	r := run{
		AssociationRun: fleet.AssociationRun{
			CommandId: t.Command,
			Rollout:   true,
			Version:   mark.Version,
			Started:   fleet.InstantOf(k.host.Now().UnixNano()),
		},
		Revision: mark.Revision,
		Sent:     t.Created,
		Epoch:    t.Epoch,
		Boot:     k.boot,
	}
	if err := k.begin(mark.Name, r); err != nil {
		k.log.Warn("failed to record association run", "association", mark.Name, "err", err)
	}

	out := newOutput(parameters)
	observer := out.observer(func(o runcmd.Outcome) {
		r.Groups = k.rolloutFingerprint(mark.Name)
		k.storeOutcome(mark.Name, r, o, out)
		k.release(mark.Name)
	})
	observer.Hooks = k.hooksFor(mark.Name, r, parameters, out)
	return &observer
}

// acquire reserves an association for a rollout until release is called. waited reports that
// another run had to end first, and ok is false if ctx ended.
func (k *Reconciler) acquire(ctx context.Context, name string) (waited, ok bool) {
	for {
		k.mu.Lock()
		other := k.busy[name]
		if other == nil {
			const local = false
			k.busy[name] = newActivity(local)
		}
		k.mu.Unlock()
		if other == nil {
			return waited, true
		}

		select {
		case <-other.ended:
			waited = true
		case <-ctx.Done():
			return true, false
		}
	}
}

// begin stores a run that has not ended. It is called again whenever the run has progress to save.
func (k *Reconciler) begin(name string, r run) error {
	r.Status, r.Reason = fleet.SyncUnknown, "it is running"
	if err := k.store(name, r); err != nil {
		return fmt.Errorf("cannot record the run: %w", err)
	}
	return nil
}

// storeOutcome stores the result of a run.
func (k *Reconciler) storeOutcome(name string, r run, o runcmd.Outcome, out *output) {
	o = k.settleWithoutHooks(name, o)
	r.Changes, r.Output = out.result()
	status, reason := out.status(o)
	k.finish(name, r, status, reason)
}

func (k *Reconciler) finish(name string, r run, status fleet.SyncStatus, reason string) {
	r.Ended = fleet.InstantOf(k.host.Now().UnixNano())
	r.Status = status
	r.Reason = clean(reason, maxReason)
	r.Spawned = nil
	r.Report = nil
	if r.Started == 0 {
		r.Started = r.Ended
	}

	if status != fleet.SyncInSync {
		k.log.Info("association ran", "association", name, "version", r.Version, "status", status, "reason", r.Reason, "changes", r.Changes)
	}
	if err := k.store(name, r); err != nil {
		k.log.Warn("failed to record association run", "association", name, "err", err)
	}
}

func (k *Reconciler) store(name string, r run) error {
	k.disk.RLock()
	defer k.disk.RUnlock()

	k.mu.Lock()
	assigned := ""
	if a := k.list.Find(name); a != nil {
		assigned = a.Revision
	}
	k.recordLocked(name).put(r, assigned)
	k.updateForgottenLocked()
	b := wire.MustMarshal(k.records[name])
	k.mu.Unlock()

	// Heartbeats need k.mu, and must not wait for the disk. Runs of one name do not overlap.
	if err := k.files.write(recordFile(name), b); err != nil {
		return err
	}
	return k.files.mark(recordFile(name))
}
