package statemanager

// The health script runs after the after script, because it may need the host to be in service. If it
// fails, the before script drains the host again, but only if the change is the likely cause: the run is
// a rollout, and the script passed just before the change. The rollout's canaries and error limit then
// bound the number of such hosts, and in a cluster, the first one holds back the others.
//
// Any other run leaves the host in service. It has not seen the host healthy, and a scheduled run has no
// rate control. An outage of a shared database could otherwise drain every host at once.
//
// On a host that was drained again, each run that succeeds repeats the after and health scripts, and
// drains it once more unless they pass. That takes nothing more from the cluster.

import (
	"context"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/system/hookscript"
)

func drainedAgain(failure string) drain {
	return drain{Drained: true, DrainedAgain: true, Failure: failure}
}

// mayDrainAgain applies the rules at the top of this file to the drain that a run is ending.
func (h *hookedRun) mayDrainAgain(d drain) bool {
	hasBothScripts := h.hooks.Before != "" && h.hooks.After != ""
	return hasBothScripts && (d.WasHealthy || d.DrainedAgain)
}

// drainAgain takes a host out of service whose health check has failed with cause. Its results are those
// of restore.
func (h *hookedRun) drainAgain(ctx context.Context, cause error) (left drain, _ error) {
	// The drain must be durable first, or a crash could leave the host out of service unnoticed.
	left = drainedAgain(cause.Error())
	if err := h.reconciler.storeDrain(h.name, left); err != nil {
		return drain{Failure: cause.Error()}, errors.Join(cause, err)
	}

	// A script that fails may have done part of its work, so the host counts as drained anyway.
	if err := h.scripts.Run(ctx, hookscript.Before, h.hooks.Before, hookscript.ResultFailed); err != nil {
		return left, fmt.Errorf("%w; the host may still be in service, because the --before script failed: %w", cause, err)
	}
	return left, fmt.Errorf("%s%w", fleet.ReasonDrained, cause)
}
