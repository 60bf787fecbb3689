package statemanager

// An association is a document that hosts apply repeatedly. It can have three scripts, its hooks:
// "before" takes the host out of service, "after" returns it, and "health" checks it. A "drain" is the
// host's durable note of a change with hooks that is in progress (Run) or has failed (Failure). Its
// field Drained is set from the start of the before script until the after script succeeds.
//
// The steps are the same for the rollout of a new version and for a scheduled run:
//
//  1. The runner checks the document. If nothing would change, the run ends here, unless it is a
//     rollout whose hooks have not passed on this host (passedhooks.go).
//  2. The host waits for its turn, because the members of a cluster change one at a time.
//  3. In a rollout, the health script must pass.
//  4. The host stores a drain in the association's record, and runs the before script.
//  5. The runner applies the document.
//  6. The after script runs, whatever has happened since step 4. Then the health script must pass.
//  7. If it does not, the host may be drained again (drainagain.go).
//
// The drain stays in the record until all of that has succeeded, and keeps the other members of the
// cluster waiting. A later run that finds nothing to change therefore still repeats step 6.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/spec/association"
	"fleet/node/system/hookscript"
	"fleet/node/system/pkgtool"
)

// How long the health script may take to pass, as in patching.
const (
	healthBeforeTime = 3 * hookscript.HealthRetry
	healthAfterTime  = 90 * time.Second
)

// hookRunner is the interface of hookscript.Runner.
type hookRunner interface {
	Run(ctx context.Context, name, script string, env ...string) error
	RunAfter(ctx context.Context, script, problem string) error
	AwaitHealth(ctx context.Context, script, phase string, timeout time.Duration) error
}

func (f files) hookRunner(output io.Writer, secrets *mask.Set) hookRunner {
	return hookscript.Runner{Tools: &pkgtool.Tools{Log: output, Windows: pkgtool.ThisWindows()}, Dir: f.dir, Secrets: secrets}
}

// hookedRun implements runcmd.Hooks for one run.
type hookedRun struct {
	reconciler *Reconciler
	name       string
	run        run
	hooks      association.Hooks
	output     io.Writer
	scripts    hookRunner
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
	// healthy: if it is the first one, follows a failure, or is a scheduled run that corrects drift.
	earlier := k.drainOf(h.name)
	shouldBeHealthy := h.run.Rollout && earlier.Failure == "" && k.hasSucceeded(h.name)
	if shouldBeHealthy {
		if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.Before, healthBeforeTime); err != nil {
			return h.refuseChange(ctx, earlier, err)
		}
	}

	// The drain must be durable first, or a crash could leave the host out of service unnoticed.
	begun := drain{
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
	if err := h.scripts.Run(ctx, hookscript.Before, h.hooks.Before); err != nil {
		return fmt.Errorf("the --before script failed: %w", err)
	}
	return nil
}

// refuseChange records that the health script failed before a change, and returns the run's error.
//
// The change may be meant to repair this host. But the script may also be protecting the rest of its
// cluster, so only the script's author can allow that.
func (h *hookedRun) refuseChange(ctx context.Context, d drain, cause error) error {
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
	hasDrain := d != drain{}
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
	if passed := left == (drain{}); passed {
		h.notePassed()
	}
	return errors.Join(err, k.storeDrain(h.name, left))
}

// restore runs the after and health scripts, and returns what is left of a drain. problem is why the
// change failed, or "". The error is that of a script.
func (h *hookedRun) restore(ctx context.Context, d drain, problem string) (left drain, _ error) {
	if d.Unhealthy && !d.Drained {
		// Nothing was restarted, and a long wait would delay the rollout of a fix.
		if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.After, healthBeforeTime); err != nil {
			return d, fmt.Errorf("the health check still fails: %w", err)
		}
		return drain{}, nil
	}

	if d.DrainedAgain && problem != "" {
		return drainedAgain(problem), nil // the run has failed, so it cannot have repaired the host
	}
	if d.Drained {
		if err := h.undrain(ctx, problem); err != nil {
			stillDrained := drain{Drained: true, DrainedAgain: d.DrainedAgain, Failure: cmp.Or(problem, err.Error())}
			return stillDrained, fmt.Errorf("%s%w", fleet.ReasonDrained, err)
		}
	}
	if problem != "" {
		return drain{Failure: problem}, nil
	}

	if err := h.scripts.AwaitHealth(ctx, h.hooks.Health, hookscript.After, healthAfterTime); err != nil {
		err = fmt.Errorf("the health check failed after the change: %w", err)
		if h.mayDrainAgain(d) && ctx.Err() == nil { // an interrupted check says nothing about the host
			return h.drainAgain(ctx, err)
		}
		return drain{Failure: err.Error()}, err
	}
	return drain{}, nil
}

var errNoAfterScript = errors.New("this version has no --after script; put the association again with one")

func (h *hookedRun) undrain(ctx context.Context, problem string) error {
	if !h.hooks.Drains() { // another version has drained the host
		return errNoAfterScript
	}
	if err := h.scripts.RunAfter(ctx, h.hooks.After, problem); err != nil {
		return fmt.Errorf("the --after script failed: %w", err)
	}
	return nil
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
