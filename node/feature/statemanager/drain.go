package statemanager

// An association is a document that hosts apply repeatedly. It can have three scripts, its hooks:
// "before" takes the host out of service, "after" returns it, and "health" checks it. A drainNote is the
// host's durable note of a change with hooks that is in progress (Run) or has failed (Failure).
//
// The steps are the same for the rollout of a new version and for a scheduled run:
//
//  1. The runner checks the document. If nothing would change, the run ends here, unless it is a
//     rollout whose hooks have not passed on this host (passedhooks.go).
//  2. The host waits for its turn, because the members of a cluster change one at a time.
//  3. In a rollout, the health script must pass.
//  4. The host stores a note in the association's record, takes a hold, and runs the before script.
//  5. The runner applies the document.
//  6. The host tries to end the hold, with the after and health scripts (holds.go).
//
// The note stays in the record until all of that has succeeded, and keeps the other members of the
// cluster waiting. A later run that finds nothing to change therefore still repeats step 6.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/spec/association"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

// healthAfterTime is how long the health script may take to pass after a change, as in patching.
const healthAfterTime = 90 * time.Second

func (f files) hookRunner(output io.Writer, secrets *mask.Set) drain.Scripts {
	return hookscript.Runner{Tools: &pkgtool.Tools{Log: output, Windows: pkgtool.ThisWindows()}, Dir: f.dir, Secrets: secrets}
}

// hookedRun implements runcmd.Hooks for one run.
type hookedRun struct {
	reconciler *Reconciler
	name       string
	run        run
	hooks      association.Hooks
	output     io.Writer
	scripts    drain.Scripts

	beforeFailed bool // so the document has changed nothing
}

// hooksFor returns the hooks of a run, or nil if its association has none.
func (rec *Reconciler) hooksFor(name string, r run, parameters map[string][]string, out *output) runcmd.Hooks {
	hooks := association.HooksIn(parameters)
	if !hooks.Any() {
		return nil
	}
	rec.assumeDrain(name, hooks) // if the host has lost its record, it may still be out of service
	output := writerFunc(out.keep)
	return &hookedRun{reconciler: rec, name: name, run: r, hooks: hooks, output: output, scripts: rec.hookRunner(output, nil)}
}

// Mask keeps secrets out of the scripts' output and errors.
func (h *hookedRun) Mask(secrets *mask.Set) { h.scripts = h.reconciler.hookRunner(h.output, secrets) }

// Before takes the host out of service.
func (h *hookedRun) Before(ctx context.Context) error {
	k := h.reconciler
	if err := k.awaitTurn(ctx, h.name, h.run); err != nil {
		return err
	}

	// Require health only if there is reason to expect it. The change itself may be what makes the host
	// healthy: if it is the first one, follows a failure, finds the host out of service, or is a scheduled run that
	// corrects drift.
	earlier := k.drainOf(h.name)
	shouldBeHealthy := h.run.Rollout && earlier.Failure == "" && k.hasSucceeded(h.name) && !k.holds.Any()
	if shouldBeHealthy {
		if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.Before, drain.QuickCheck); err != nil {
			return h.refuseChange(ctx, earlier, err)
		}
	}

	// The note must be durable first, so that the next agent ends the hold after a crash.
	begun := drainNote{
		Run:          h.run.CommandId,
		After:        h.hooks.After,
		Drained:      earlier.Drained || h.hooks.Drains(),
		WasHealthy:   shouldBeHealthy,
		DrainedAgain: earlier.DrainedAgain,
	}
	if err := k.storeDrain(h.name, begun); err != nil {
		undoErr := k.storeDrain(h.name, earlier) // the change will not start
		return errors.Join(err, undoErr)
	}
	if !h.hooks.Drains() {
		return nil
	}

	err := k.holds.Take(ctx, *newHold(h.name, h.run.CommandId, h.hooks), h.scripts)
	h.beforeFailed = err != nil
	return err
}

// refuseChange records that the health script failed before a change, and returns the run's error.
//
// The change may be meant to repair this host. But the script may also be protecting the rest of its
// cluster, so only the script's author can allow that.
func (h *hookedRun) refuseChange(ctx context.Context, d drainNote, cause error) error {
	const remedy = "to repair this host, make it pass when FLEET_PATCH_PHASE=before"
	err := fmt.Errorf("the health check failed before the change (%s): %w", remedy, cause)
	if ctx.Err() != nil {
		return err // the script was interrupted, so the host's health is unknown
	}

	d.Unhealthy = true
	return errors.Join(err, h.reconciler.storeDrain(h.name, d))
}

// After returns the host to service, if this run or an earlier one has taken it out.
func (h *hookedRun) After(ctx context.Context, o runcmd.Outcome) error {
	k := h.reconciler
	defer k.releaseTurn(h.name)

	d := k.drainOf(h.name)
	beganChange := d.Run == h.run.CommandId
	hasDrain := d != drainNote{}
	mayHaveRecovered := hasDrain && o.State == fleet.Success // from the failure of an earlier run
	if !beganChange && !mayHaveRecovered {
		return nil
	}

	// Only one association at a time may run hooks on a host. A run that found nothing to change has
	// skipped Before, and so has not waited for that yet.
	if err := k.awaitHost(ctx, h.name); err != nil {
		return err
	}

	problem := ""
	if o.State != fleet.Success {
		problem = cmp.Or(o.Reason, o.State.Details())
	}
	left, err := h.restore(ctx, d, problem)
	if ctx.Err() != nil {
		return context.Cause(ctx) // the agent is stopping, so the drain stays for the next one
	}
	if passed := left == (drainNote{}); passed {
		h.notePassed()
	}
	return errors.Join(err, k.storeDrain(h.name, left))
}

// restore runs the after and health scripts, and returns what is left of a drain. problem is why the
// change failed, or "". The error is that of a script.
func (h *hookedRun) restore(ctx context.Context, d drainNote, problem string) (left drainNote, _ error) {
	if d.Unhealthy && !d.Drained {
		// Nothing was restarted, and a long wait would delay the rollout of a fix.
		if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.After, drain.QuickCheck); err != nil {
			return d, fmt.Errorf("the health check still fails: %w", err)
		}
		return drainNote{}, nil
	}

	if d.Drained {
		return h.endHold(ctx, d, problem)
	}
	if problem != "" {
		return drainNote{Failure: problem}, nil
	}

	if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.After, healthAfterTime); err != nil {
		err = fmt.Errorf("the health check failed after the change: %w", err)
		return drainNote{Failure: err.Error()}, err
	}
	return drainNote{}, nil
}

// hasSucceeded reports whether any recorded run of an association has succeeded on this host.
func (rec *Reconciler) hasSucceeded(name string) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for _, r := range rec.records[name].Runs {
		if r.Applied {
			return true
		}
	}
	return false
}
