package statemanager

// An association is a document that a host applies repeatedly. It can have scripts, called hooks:
// "before" takes the host out of service for a change, and "after" returns it. drain.go runs them.
//
// The host stores a note of each such change, until the change and its hooks have
// succeeded. This file stores the notes, and reports them to the leader, which keeps the other hosts
// of the cluster waiting. It also returns the host to service if a crash has interrupted a change.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
)

// abandonedPoll is how often finishAbandoned checks whether an interrupted run is still pending.
const abandonedPoll = 30 * time.Second

// A drainNote is a change with hooks that is in progress or has failed. The zero value means that the
// host is in service.
type drainNote struct {
	// These are set while the change is in progress.
	Run   fleet.CommandID `msgpack:"r,omitempty"`
	After string          `msgpack:"a,omitempty"` // only for release 0.6.0, which runs it if the change is interrupted

	Drained bool   `msgpack:"d,omitempty"` // the change has a hold that is in progress or has failed
	Failure string `msgpack:"f,omitempty"` // why the change or a script failed

	// Unhealthy means that the health script refused a change. The host then cannot be in sync until
	// the script passes. Unlike Failure, it does not exempt the next change from that script.
	Unhealthy bool `msgpack:"u,omitempty"`

	// These allow a failed health script to keep the hold; see holds.go.
	WasHealthy   bool `msgpack:"h,omitempty"` // the script passed just before the change in progress
	DrainedAgain bool `msgpack:"g,omitempty"` // the hold has stayed after an earlier run
}

func (d *drainNote) inProgress() bool { return d != nil && d.Run != "" }

func (rec *Reconciler) drainOf(name string) drainNote {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if r := rec.records[name]; r != nil && r.Drain != nil {
		return *r.Drain
	}
	return drainNote{}
}

// storeDrain replaces the drain of an association, in memory and on disk. The association must have
// a run or drain in progress, because otherwise its entry in rec.records could have been deleted.
func (rec *Reconciler) storeDrain(name string, d drainNote) error {
	d.Failure = clean(d.Failure, maxReason)
	rec.disk.RLock()
	defer rec.disk.RUnlock()

	rec.mu.Lock()
	r := rec.records[name]
	r.Drain = nil
	if d != (drainNote{}) {
		r.Drain = &d
	}
	if d.Failure != "" {
		r.PassedHooks = nil
	}
	encoded := wire.MustMarshal(r)
	rec.mu.Unlock()

	if err := rec.files.write(recordFile(name), encoded); err != nil {
		return fmt.Errorf("cannot record whether the host is in service: %w", err)
	}
	return nil
}

// drainState tells the leader whether the host is changing or out of service, other than for patching.
func (rec *Reconciler) drainState(ctx context.Context, _ *rpc.Empty) (*rpc.DrainStateResponse, error) {
	rec.failCrashedChanges(ctx)

	resp := &rpc.DrainStateResponse{Changing: rec.holds.Changing()}
	rec.mu.Lock()
	resp.Changing = resp.Changing || rec.turnHolderLocked() != ""
	for _, name := range slices.Sorted(maps.Keys(rec.records)) {
		if d := rec.records[name].Drain; d != nil && d.Failure != "" {
			resp.Failures = append(resp.Failures, rpc.DrainFailure{Association: name, Reason: d.Failure, Drained: d.Drained})
		}
	}
	rec.mu.Unlock()

	// The holds come last, because a turn can end as soon as its hold is stored.
	var err error
	resp.Holds, err = rec.holds.Summaries()
	return resp, err
}

// settleWithoutHooks returns the final outcome of a run. It handles the case that a change failed,
// and an operator then removed the association's hooks, which would normally clear the drain.
//
// If the host is in service, a successful run clears the drain here. If it is not, the run fails,
// because no after script is left to return the host to service.
func (rec *Reconciler) settleWithoutHooks(name string, o runcmd.Outcome) runcmd.Outcome {
	d := rec.drainOf(name)
	if o.State != fleet.Success || d.Failure == "" {
		return o
	}
	if d.Drained {
		return runcmd.Outcome{State: fleet.Failed, Reason: fleet.ReasonDrained + errNoAfterScript.Error()}
	}

	if err := rec.storeDrain(name, drainNote{}); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
	return o
}

// finishAbandoned is called at startup, and looks for a change that was in progress when the
// previous agent stopped. There is at most one, because associations take turns on a host.
//
// The change's run may resume, as after a reboot, and then ends its hold itself. If the run
// is gone and its note is unchanged, finishAbandoned does that instead.
func (rec *Reconciler) finishAbandoned(ctx context.Context) {
	rec.mu.Lock()
	name := rec.turnHolderLocked()
	rec.mu.Unlock()
	interrupted := rec.drainOf(name)
	if !interrupted.inProgress() {
		return
	}

	for rec.drainOf(name) == interrupted {
		// The first pause also gives the host's services time to start.
		if !sleep.For(ctx, abandonedPoll) {
			return
		}
		if _, runIsPending := rec.host.Runner().Pending(interrupted.Run); runIsPending {
			continue
		}

		// Wait for any other run of the association, and keep new ones from starting.
		if _, ok := rec.acquire(ctx, name); !ok {
			return
		}
		if rec.drainOf(name) == interrupted { // the run that acquire waited for may have finished it
			rec.finishInterrupted(ctx, name, interrupted)
		}
		rec.release(name)
	}
}

// finishInterrupted records the change of d as failed.
func (rec *Reconciler) finishInterrupted(ctx context.Context, name string, d drainNote) {
	failed := rec.endInterruptedHold(ctx, name, d)
	if ctx.Err() != nil {
		return // the next agent tries again
	}

	if err := rec.storeDrain(name, failed); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
}
