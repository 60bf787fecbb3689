package agentcmd

// This file is the host's side of "fleet unenroll"; see package bootstrap.

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/feature/personalaccounts"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/protocol/bootstrap"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// planUnenrollment plans a purge, and describes it for the client.
func planUnenrollment(ctx context.Context, env *cmdenv.Env) (*setup.Removal, *bootstrap.Removal, error) {
	manager, err := env.Manager()
	if err != nil {
		return nil, nil, err
	}
	const purge = true
	r, err := setup.PlanRemoval(ctx, manager, config.Sources{Getenv: env.Getenv}, purge)
	if err != nil {
		return nil, nil, err
	}
	if err := r.IncludeUnfinishedJoin(); err != nil {
		return nil, nil, err
	}

	const evenAVoter = true // the client decides that
	if err := r.Check(ctx, evenAVoter); err != nil {
		return nil, nil, err
	}

	plan := describeRemoval(r)
	plan.Port, err = listenPort(r.Listen)
	return r, plan, err
}

func describeRemoval(r *setup.Removal) *bootstrap.Removal {
	plan := &bootstrap.Removal{Left: r.Left, Copy: r.Moved || r.Superseded, Voter: r.Voter, Warnings: r.Warnings}
	if r.Host != nil {
		plan.Node, plan.NodeName = r.Host.Node, r.Host.NodeName
		plan.Fleet, plan.FleetName = r.Host.Fleet, r.Host.Name
	}

	if r.Status.Running {
		plan.Stops = append(plan.Stops, "the agent")
	}
	if r.Commands > 0 {
		plan.Stops = append(plan.Stops, display.Count(r.Commands, "running command"))
	}
	if accounts := personalaccounts.InUse(); len(accounts) > 0 {
		plan.Stops = append(plan.Stops, "the sessions and background jobs of "+operator.Some(accounts))
	}

	if service.HasConsole() {
		plan.Removes = append(plan.Removes, "the service of the shared console")
	}
	for _, path := range slices.Concat(r.Paths, r.Holds, []string{r.Data, r.Config, r.Record}) {
		if path == r.Data && len(r.Kept) > 0 && path != "" {
			path = "fleet's files in " + path
		}
		if path != "" {
			plan.Removes = append(plan.Removes, path)
		}
	}
	for _, name := range r.Kept {
		plan.Keeps = append(plan.Keeps, filepath.Join(r.Data, name))
	}

	addBinaries(plan, r.Paths)
	return plan
}

// addBinaries finds the binaries that the service does not remove, as after a join script. Another
// program can have the same name.
func addBinaries(plan *bootstrap.Removal, removedByService []string) {
	isFleet := func(path string) bool {
		_, err := upgradeorder.Inspect(path)
		return err == nil
	}

	for _, path := range []string{service.ProgramPath, service.ProgramPath + service.PreviousSuffix} {
		if isFleet(path) && !slices.Contains(removedByService, path) {
			plan.Binaries = append(plan.Binaries, path)
		}
	}
	for _, path := range service.LocalBinaries {
		// An upgrade replaces a copy with a link. The service turns that into a copy again.
		target, _ := os.Readlink(path)
		switch {
		case slices.Contains(plan.Binaries, target):
			plan.Binaries = append(plan.Binaries, path)
		case isFleet(path):
			plan.Keeps = append(plan.Keeps, path+", which you copied there")
		}
	}
}

func unenrollHost(ctx context.Context, env *cmdenv.Env) (*bootstrap.Removal, error) {
	r, plan, err := planUnenrollment(ctx, env)
	if err != nil {
		return nil, err
	}

	if service.HasConsole() {
		if _, err := service.UninstallConsole(ctx); err != nil {
			return nil, err
		}
	}
	if err := r.Apply(ctx); err != nil {
		return nil, err
	}
	if err := personalaccounts.EndAll(ctx); err != nil {
		return nil, err
	}

	for _, name := range r.Mounted {
		plan.Keeps = append(plan.Keeps, filepath.Join(r.Data, name)+", which is on another mount")
	}
	return plan, nil
}
