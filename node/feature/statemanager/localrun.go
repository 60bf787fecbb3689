package statemanager

// This file performs the runs that a host starts itself when an association is due. A run can reboot the
// host or outlast the agent, so its progress is stored, and the next agent resumes it. While it lasts, the
// association's name is reserved in rec.busy, which keeps runs from overlapping.

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"fleet/node/command/journal"
	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
)

// These are the values of the argument "resume".
const (
	newRun     = false
	resumedRun = true
)

// startLocked starts a local run in wg, or resumes one that an earlier agent left open.
func (rec *Reconciler) startLocked(ctx context.Context, wg *sync.WaitGroup, name string, r run, resume bool) {
	if rec.busy[name] == nil { // New reserves the name for a run that will be resumed
		const local = true
		rec.busy[name] = newActivity(local)
	}

	list := rec.list
	wg.Go(func() {
		defer rec.release(name)
		// For a job that must run only once, mayStart asks the voters whether the host has already run it.
		if resume || rec.mayStart(ctx, list, name) {
			rec.runOrRecordFailure(ctx, name, r, resume)
		}
	})
}

// runOrRecordFailure calls runLocal, and handles the errors that keep the job from running.
func (rec *Reconciler) runOrRecordFailure(ctx context.Context, name string, r run, resume bool) {
	// If the runner is busy, a new run stays due and is scheduled again. A resumed run is not
	// scheduled, so it keeps trying here.
	const resumeRetry = busyRetry / 10
	err := rec.runLocal(ctx, name, r, resume)
	for resume && errors.Is(err, runcmd.ErrBusy) {
		if !sleep.For(ctx, resumeRetry) {
			break
		}
		err = rec.runLocal(ctx, name, r, resume)
	}

	switch {
	case errors.Is(err, runcmd.ErrBusy):
		sleep.For(ctx, busyRetry) // release wakes the scheduler, which would retry at once
	case err != nil:
		r.Retry = !resume // a resumed run may already have changed the host
		rec.finish(name, r, fleet.SyncUnknown, err.Error())
	}
}

// runLocal runs the job of r, and stores its progress and its result.
func (rec *Reconciler) runLocal(ctx context.Context, name string, r run, resume bool) error {
	job, err := rec.files.job(r.Job)
	if err != nil {
		signal(rec.fetch) // an update of the list downloads the job again
		return fmt.Errorf("cannot read the stored document: %w", err)
	}

	if !resume {
		r.Started = fleet.InstantOf(rec.host.Now().UnixNano())
		r.Boot = rec.boot
	}
	out := newOutput(job.Parameters)
	if r.Report != nil {
		out.report = *r.Report
	}

	recorder := &runRecorder{reconciler: rec, name: name, document: job.Document, run: r, output: out}
	observer := out.observer(recorder.saveOutcome)
	observer.Hooks = rec.hooksFor(name, r, job.Parameters, out)
	observer.Turn = runTurn{rec, name, r}
	observer.StepEnded = recorder.saveChanges

	return rec.host.Runner().RunLocal(ctx, runcmd.Local{
		Association: name,
		ID:          r.CommandId,
		Document:    job.Document,
		Parameters:  wire.MustMarshal(job.Parameters),
		RunAs:       job.RunAs,
		Resume:      resume,
		Leftover:    r.Spawned,
		Starting:    recorder.save,
		Spawned:     recorder.saveProcess,
		Observer:    observer,
	})
}

// A runRecorder has the runner's callbacks for a local run. They store the run at each stage, so that
// the next agent can resume it.
type runRecorder struct {
	reconciler *Reconciler
	name       string // the association
	document   []byte
	run        run
	output     *output
}

// save stores the run as still in progress.
func (r *runRecorder) save() error { return r.reconciler.begin(r.name, r.run) }

// saveProcess stores the process that a step has started.
func (r *runRecorder) saveProcess(process journal.Spawned) error {
	r.run.Spawned = &process
	return r.save()
}

// saveChanges stores what the steps have changed so far, so that a resumed run still reports it.
func (r *runRecorder) saveChanges() {
	r.output.endLine()
	soFar := r.output.reported()
	if len(soFar.Changes) == 0 || reflect.DeepEqual(r.run.Report, &soFar) {
		return
	}

	r.run.Report = &soFar
	if err := r.save(); err != nil {
		r.reconciler.log.Warn("failed to record association run", "association", r.name, "err", err)
	}
}

// saveOutcome stores the end of the run. A run without a result is repeated only if that is safe.
func (r *runRecorder) saveOutcome(o runcmd.Outcome) {
	switch o.State {
	case fleet.Interrupted:
		d, err := document.Parse(r.document)
		r.run.Retry = err == nil && d.Idempotent
	case fleet.Undeliverable: // it did not start
		r.run.Retry = true
	}
	r.run.Boot = r.reconciler.boot // the run may have rebooted the host
	r.reconciler.storeOutcome(r.name, r.run, o, r.output)
}
