package hostcmd

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/operator/doctor"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// preflight checks this host before it is enrolled.
func (e *CLI) preflight(c *cli.Context, cfg *config.Config, plan *setup.Plan) error {
	o := doctor.Options{Config: cfg, Now: e.Now, Running: plan != nil && plan.Restarts()} // a restart frees the port
	warnings, err := doctor.Preflight(o, !opt.EnrollOnly.Get(c))
	e.WarningLines(warnings)
	return err
}

// checkCopy fails if the data directory is a copy of another host's.
func (e *CLI) checkCopy(ctx context.Context, cfg *config.Config) error {
	if _, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		return nil // the agent has checked
	}
	return enrol.CheckCopy(ctx, enrol.RejoinOptions{DataDir: cfg.DataDir, Now: e.Now, Dial: e.Dial})
}

// binaryWarnings compares the installed binaries, and this one with the agent, if it runs.
func (e *CLI) binaryWarnings(ctx context.Context, agent *fleet.LocalStatus) (all []fleet.Warning) {
	if manager, err := e.Manager(); err == nil {
		all = service.Shadows(ctx, manager)
	}
	if agent == nil || len(all) > 0 {
		return all
	}
	if newer, _ := service.NewerVersion(e.Version, agent.Version); newer {
		all = append(all, fleet.Warning{
			Message: fmt.Sprintf("this binary is version %s, but the agent still runs %s", e.Version, agent.Version),
			Remedy:  "upgrade this host with fleet agent --service, or all hosts with fleet upgrade",
		})
	}
	return all
}

// warnOfHost reports what a repeated init or join would otherwise hide.
func (e *CLI) warnOfHost(ctx context.Context, cfg *config.Config) {
	if agent, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		e.WarningLines(append(e.binaryWarnings(ctx, agent), doctor.IdentityWarnings(agent)...))
	}
}
