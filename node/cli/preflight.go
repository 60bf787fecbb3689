package cli

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/operator/doctor"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"

	"github.com/urfave/cli/v2"
)

// preflight checks this host before it is enrolled.
func (e *env) preflight(c *cli.Context, cfg *config.Config, plan *setup.Plan) error {
	o := doctor.Options{Config: cfg, Now: e.now, Running: plan != nil && plan.Restarts()} // a restart frees the port
	warnings, err := doctor.Preflight(o, !c.Bool("enroll-only"))
	e.warningLines(warnings)
	return err
}

// checkCopy fails if the data directory is a copy of another host's.
func (e *env) checkCopy(ctx context.Context, cfg *config.Config) error {
	if _, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		return nil // the agent has checked
	}
	return enrol.CheckCopy(ctx, enrol.RejoinOptions{DataDir: cfg.DataDir, Now: e.now, Dial: e.dial})
}

// binaryWarnings compares the installed binaries, and this one with the agent, if it runs.
func (e *env) binaryWarnings(ctx context.Context, agent *fleet.LocalStatus) (all []fleet.Warning) {
	if manager, err := e.manager(); err == nil {
		all = service.Shadows(ctx, manager)
	}
	if agent == nil || len(all) > 0 {
		return all
	}
	if newer, _ := service.NewerVersion(e.version, agent.Version); newer {
		all = append(all, fleet.Warning{
			Message: fmt.Sprintf("this binary is version %s, but the agent still runs %s", e.version, agent.Version),
			Remedy:  "upgrade this host with fleet agent --service, or all hosts with fleet upgrade",
		})
	}
	return all
}

// warnOfHost reports what a repeated init or join would otherwise hide.
func (e *env) warnOfHost(ctx context.Context, cfg *config.Config) {
	if agent, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		e.warningLines(append(e.binaryWarnings(ctx, agent), doctor.IdentityWarnings(agent)...))
	}
}
