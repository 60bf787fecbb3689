package statemanager

// An association runs on a host in two ways. The host starts a "local" run itself, when the schedule
// is due (localrun.go). A "rollout" is a command with which the voters try out a changed association;
// the host only observes that command, and records its result (rollout.go). This file schedules the
// local runs, and stores the results of both kinds.
//
// Runs of one association must not overlap, so both kinds reserve its name in rec.busy.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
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
func (rec *Reconciler) schedule(ctx context.Context, stop <-chan struct{}, wg *sync.WaitGroup) {
	began := time.Now()
	rec.resume(ctx, wg)
	for {
		wait := rec.startDue(ctx, wg, began)
		signal(rec.send) // wake sendReceipts, in case a run has ended
		signal(rec.goingBack)

		var timeout <-chan time.Time
		if wait > 0 {
			timeout = time.After(wait)
		}
		select {
		case <-stop:
			return
		case <-rec.wake:
		case <-timeout:
		}
	}
}

// untilWoken is the result of startDue if the scheduler needs no timer.
const untilWoken time.Duration = 0

// startDue starts at most one run, and returns how long to wait before the next call. began is
// when the scheduler started.
func (rec *Reconciler) startDue(ctx context.Context, wg *sync.WaitGroup, began time.Time) (wait time.Duration) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.reportLocked()

	if len(rec.list.Assignments) == 0 {
		return untilWoken
	}
	if left := startWait - time.Since(began); left > 0 && rec.confirmedAtLocked().IsZero() {
		return left // the voters have not confirmed the stored list yet
	}
	if rec.host.Halted() {
		return busyRetry
	}

	wait = rec.queueLocked()

	// Start nothing while another local run is younger than overlapAfter.
	locals := 0
	for _, b := range rec.busy {
		if !b.local {
			continue
		}
		if left := overlapAfter - time.Since(b.since); left > 0 {
			return min(wait, left)
		}
		locals++
	}

	if len(rec.waiting) > 0 && locals < maxParallel {
		a := rec.asRunLocked(rec.list.Find(rec.waiting[0]))
		rec.waiting = rec.waiting[1:]
		r := run{
			AssociationRun: fleet.AssociationRun{CommandId: fleet.CommandID(fleet.RandomID()), Version: a.Version},
			Revision:       a.Revision,
			Job:            a.Job,
			Groups:         rec.startListingLocked(a.Name),
		}
		rec.startLocked(ctx, wg, a.Name, r, newRun)
	}
	return min(wait, overlapAfter)
}

// queueLocked puts the due associations in rec.waiting. It returns the time until the next one is due.
func (rec *Reconciler) queueLocked() time.Duration {
	var due []string
	wait := clockCheck
	for i := range rec.list.Assignments {
		s := rec.situationLocked(&rec.list.Assignments[i])
		switch next, _ := s.plan(); {
		case next.IsZero() || rec.busy[s.Name] != nil: // not scheduled, or already running
		case next.After(s.now):
			wait = min(wait, next.Sub(s.now))
		default:
			due = append(due, s.Name)
		}
	}

	// Associations that are already waiting keep their positions, so that none is starved.
	rec.waiting = slices.DeleteFunc(rec.waiting, func(name string) bool { return !slices.Contains(due, name) })
	added := slices.DeleteFunc(due, func(name string) bool { return slices.Contains(rec.waiting, name) })
	rec.waiting = append(rec.waiting, added...)
	return wait
}

// resume continues the local runs that were in progress when the agent last stopped.
func (rec *Reconciler) resume(ctx context.Context, wg *sync.WaitGroup) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	open := map[string]run{}
	var ids []fleet.CommandID
	for name, r := range rec.records {
		if last := r.last(); last != nil && last.isOpen() && !last.Rollout {
			open[name] = *last
			ids = append(ids, last.CommandId)
		}
	}

	rec.host.Runner().SweepLocal(ids)
	for name, r := range open {
		rec.startLocked(ctx, wg, name, r, resumedRun)
	}
}

// activity is a run in progress.
type activity struct {
	local bool
	since time.Time     // monotonic
	ended chan struct{} // closed by release

	groups string // for a rollout, the fingerprint of the hosts that its templates list
	reads  reads
}

func newActivity(local bool) *activity {
	return &activity{local: local, since: time.Now(), ended: make(chan struct{})}
}

// release ends the reservation of an association's name, so that its next run can start.
func (rec *Reconciler) release(name string) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	close(rec.busy[name].ended)
	delete(rec.busy, name)
	signal(rec.wake)
}

// begin stores a run that has not ended. It is called again whenever the run has progress to save.
func (rec *Reconciler) begin(name string, r run) error {
	r.Status, r.Reason = fleet.SyncUnknown, "it is running"
	if err := rec.store(name, r); err != nil {
		return fmt.Errorf("cannot record the run: %w", err)
	}
	return nil
}

// storeOutcome stores the result of a run.
func (rec *Reconciler) storeOutcome(name string, r run, o runcmd.Outcome, out *output) {
	o = rec.settleWithoutHooks(name, o)
	r.Changes, r.Output = out.result()
	status, reason := out.status(o)
	rec.finish(name, r, status, reason)
}

func (rec *Reconciler) finish(name string, r run, status fleet.SyncStatus, reason string) {
	r.Ended = fleet.InstantOf(rec.host.Now().UnixNano())
	r.Status = status
	r.Reason = clean(reason, maxReason)
	r.Spawned = nil
	r.Report = nil
	if r.Started == 0 {
		r.Started = r.Ended
	}

	if status != fleet.SyncInSync {
		rec.log.Info("association ran", "association", name, "version", r.Version, "status", status, "reason", r.Reason, "changes", r.Changes)
	}
	if err := rec.store(name, r); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
}

// store adds r to its association's record, or updates it there, and writes the record to disk.
func (rec *Reconciler) store(name string, r run) error {
	rec.disk.RLock()
	defer rec.disk.RUnlock()

	rec.mu.Lock()
	assigned := ""
	if a := rec.list.Find(name); a != nil {
		assigned = a.Revision
	}
	rec.addReadsLocked(name, &r)
	rec.recordLocked(name).put(r, assigned)
	rec.updateForgottenLocked()
	b := wire.MustMarshal(rec.records[name])
	rec.mu.Unlock()

	// Heartbeats need rec.mu, and must not wait for the disk. Runs of one name do not overlap.
	if err := rec.files.write(recordFile(name), b); err != nil {
		return err
	}
	return rec.files.mark(recordFile(name)) // the marker reveals if the record is lost later
}
