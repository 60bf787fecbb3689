package statemanager

// This file stores and reports the drains of drain.go, and finishes those that their runs left behind.

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
)

const abandonedPoll = 30 * time.Second

// A drain is a change with hooks that is in progress or has failed. The zero value means that the
// host is in service.
type drain struct {
	// These are set while the change is in progress.
	Run   fleet.CommandID `msgpack:"r,omitempty"`
	After string          `msgpack:"a,omitempty"` // the script to run if the change is interrupted

	Drained bool   `msgpack:"d,omitempty"` // the before script has started, and the after script has not succeeded
	Failure string `msgpack:"f,omitempty"` // why the change or a script failed
}

func (d *drain) inProgress() bool { return d != nil && d.Run != "" }

func (k *Reconciler) drainOf(name string) drain {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.records[name]; r != nil && r.Drain != nil {
		return *r.Drain
	}
	return drain{}
}

// storeDrain replaces the drain of an association. Its record must have a run or drain in progress,
// which keeps it from being deleted.
func (k *Reconciler) storeDrain(name string, d drain) error {
	d.Failure = clean(d.Failure, maxReason)
	k.disk.RLock()
	defer k.disk.RUnlock()

	k.mu.Lock()
	r := k.records[name]
	r.Drain = nil
	if d != (drain{}) {
		r.Drain = &d
	}
	encoded := wire.MustMarshal(r)
	k.mu.Unlock()

	if err := k.files.write(recordFile(name), encoded); err != nil {
		return fmt.Errorf("cannot record whether the host is in service: %w", err)
	}
	return nil
}

// drainState tells the leader whether associations keep this host out of service.
func (k *Reconciler) drainState(context.Context, *rpc.Empty) (*rpc.DrainStateResponse, error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	resp := &rpc.DrainStateResponse{Changing: k.turnHolderLocked() != ""}
	for _, name := range slices.Sorted(maps.Keys(k.records)) {
		if d := k.records[name].Drain; d != nil && d.Failure != "" {
			resp.Failures = append(resp.Failures, rpc.DrainFailure{Association: name, Reason: d.Failure, Drained: d.Drained})
		}
	}
	return resp, nil
}

// settleWithoutHooks returns the outcome of a run, given the drain that another version has left.
// It matters only to a version without hooks, because hooks end the drain if the run succeeds.
func (k *Reconciler) settleWithoutHooks(name string, o runcmd.Outcome) runcmd.Outcome {
	d := k.drainOf(name)
	if o.State != fleet.Success || d.Failure == "" {
		return o
	}
	if d.Drained {
		return runcmd.Outcome{State: fleet.Failed, Reason: fleet.ReasonDrained + errNoAfterScript.Error()}
	}

	if err := k.storeDrain(name, drain{}); err != nil {
		k.log.Warn("failed to record association run", "association", name, "err", err)
	}
	return o
}

// finishAbandoned runs the after script of a change that a crash interrupted, unless its run
// continues. It returns once no change is in progress, so an agent calls it only at startup.
func (k *Reconciler) finishAbandoned(ctx context.Context) {
	k.mu.Lock()
	name := k.turnHolderLocked()
	k.mu.Unlock()
	interrupted := k.drainOf(name)
	if !interrupted.inProgress() {
		return
	}

	// The first pause also gives the host's services time to start.
	for k.drainOf(name) == interrupted && sleep.For(ctx, abandonedPoll) {
		if _, continues := k.host.Runner().Pending(interrupted.Run); continues {
			continue
		}
		if _, ok := k.acquire(ctx, name); !ok {
			return
		}
		if k.drainOf(name) == interrupted { // the run that acquire waited for may have finished it
			k.finishInterrupted(ctx, name, interrupted)
		}
		k.release(name)
	}
}

func (k *Reconciler) finishInterrupted(ctx context.Context, name string, d drain) {
	left := drain{Failure: "the change was interrupted"}
	if err := k.hookRunner(io.Discard).RunAfter(ctx, d.After, left.Failure); err != nil {
		k.log.Warn("the --after script of an interrupted change failed", "association", name, "err", err)
		left.Drained = true
	}
	if ctx.Err() != nil {
		return // the next agent tries again
	}

	if err := k.storeDrain(name, left); err != nil {
		k.log.Warn("failed to record association run", "association", name, "err", err)
	}
}
