package patching

// The voters run an installation as steps, each with one command: for the canaries, and then for the other
// hosts, in rounds if necessary. This file follows those steps, and collects the hosts' reports.

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/executions"
	"fleet/node/operator/rollout"
)

// Follow waits for a run that Start has begun with the same plan. If the run ends early, as after a failed
// canary, the error is *rollout.Stopped. After any other error, the run may continue.
func (i *Installation) Follow(ctx context.Context, api *client.Client, id string, plan rollout.Plan, progress rollout.Progress[Host]) error {
	set := i.set
	set.RunID = id
	f := &follower{set: set, api: api, plan: plan, progress: progress}

	ended, err := f.followSteps(ctx)
	if err != nil {
		return err
	}
	if f.phase == "" && ended.Status == fleet.ExecutionFailed {
		return fleet.Errorf(fleet.Other, "nothing was started: %s", whyEnded(ended))
	}

	// Even a rollout that has stopped has results for the hosts that it reached.
	stopped := f.whyStopped(ended)
	maps.DeleteFunc(set.Hosts, func(_ fleet.NodeID, h *Host) bool { return h.Report == nil && h.Untouched() })
	set.awaitIndex(ctx, api)
	if err := set.checkBaselines(ctx, api, freshReports); err != nil {
		set.Notes = append(set.Notes, "patch groups were not checked: "+err.Error())
	}
	return stopped
}

// follower is the state of one call of Follow.
type follower struct {
	set      *Set
	api      *client.Client
	plan     rollout.Plan
	progress rollout.Progress[Host]

	followed int            // how many steps have ended
	phase    string         // that of the last command
	hosts    []rollout.Host // those of the last command
}

// followSteps returns the run once it has ended, and all of its results are recorded.
func (f *follower) followSteps(ctx context.Context) (*fleet.ExecutionView, error) {
	stopDelays := f.set.followDelays(ctx, f.api, f.set.RunID)
	defer stopDelays()

	for {
		view, err := executions.WaitUntil(ctx, f.api, f.set.RunID, func(v *fleet.ExecutionView) bool { return len(v.Steps) > f.followed })
		if err != nil {
			return nil, err
		}
		for _, step := range view.Steps[f.followed:] {
			if err := f.followStep(ctx, step); err != nil {
				return nil, err
			}
			f.followed++
		}
		if view.Status.Final() {
			return view, nil
		}
	}
}

// followStep reports the start of a step's command, and waits for its results.
func (f *follower) followStep(ctx context.Context, step fleet.StepView) error {
	if step.CommandId == "" {
		return nil
	}
	inCommand, err := f.targetsOf(ctx, step.CommandId)
	if err != nil {
		return err
	}

	f.hosts = nil
	planned := map[fleet.NodeID]bool{}
	onlyCanaries := true
	for _, phase := range f.plan.Phases {
		for _, h := range phase.Hosts {
			planned[h.ID] = true
			if inCommand[h.ID] {
				f.hosts = append(f.hosts, h)
				onlyCanaries = onlyCanaries && phase.Name == rollout.Canaries
			}
		}
	}

	f.phase = rollout.Rest
	if step.Canaries || (onlyCanaries && len(f.hosts) > 0) {
		f.phase = rollout.Canaries
	}
	if len(f.hosts) > 0 {
		f.progress.Sent(f.phase, f.hosts, string(step.CommandId))
	}

	return f.set.awaitReports(ctx, f.api, string(step.CommandId), func(h *Host) {
		// The plan has named the hosts that are offline. One that has returned in time takes part.
		if !planned[h.InstanceId] && h.Report == nil && h.Has(fleet.HostOffline) {
			h.Status = ""
			return
		}
		f.progress.Finished(h)
	})
}

// targetsOf returns the hosts of one of the run's commands. It waits out an outage, because voters are patched too.
func (f *follower) targetsOf(ctx context.Context, command fleet.CommandID) (map[fleet.NodeID]bool, error) {
	const retryPause = 2 * time.Second
	req := fleet.DescribePatchRunsRequest{RunId: f.set.RunID}

	runs, err := Runs(ctx, f.api, req)
	for began := time.Now(); err != nil && executions.Transient(err) && time.Since(began) < maxRollout; {
		if !sleep.For(ctx, retryPause) {
			return nil, context.Cause(ctx)
		}
		runs, err = Runs(ctx, f.api, req)
	}
	if err != nil {
		return nil, err
	}

	targets := map[fleet.NodeID]bool{}
	for _, host := range runs[0].Hosts {
		targets[host.InstanceId] = host.CommandId == command
	}
	return targets, nil
}

// whyStopped returns *rollout.Stopped if a run has left hosts without a command, or a canary has failed.
func (f *follower) whyStopped(ended *fleet.ExecutionView) error {
	if f.phase == rollout.Canaries {
		for _, canary := range f.hosts {
			if h := f.set.Hosts[canary.ID]; h.Status != "Success" {
				return &rollout.Stopped{Phase: rollout.Canaries, Reason: h.Name + ": " + cmp.Or(h.Reason, h.Status)}
			}
		}
	}

	hasNoCommand := func(h rollout.Host) bool { return f.set.Hosts[h.ID].CommandId == "" }
	for _, phase := range f.plan.Phases {
		if slices.ContainsFunc(phase.Hosts, hasNoCommand) {
			return &rollout.Stopped{Phase: phase.Name, Reason: whyEnded(ended)}
		}
	}
	return nil
}

// whyEnded returns the reason of a run that did not reach all hosts.
func whyEnded(v *fleet.ExecutionView) string {
	for _, step := range slices.Backward(v.Steps) {
		if step.Reason != "" {
			return step.Reason
		}
	}
	return cmp.Or(v.Reason, string(v.Status))
}
