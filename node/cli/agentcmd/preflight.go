package agentcmd

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/doctor"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// preflight checks this host before it is enrolled.
func preflight(env *cmdenv.Env, c *cli.Context, cfg *config.Config, plan *setup.Plan) error {
	o := doctor.Options{Config: cfg, Now: env.Now, Running: plan != nil && plan.Restarts()} // a restart frees the port
	warnings, err := doctor.Preflight(o, !opt.EnrollOnly.Get(c))
	env.WarningLines(warnings)
	return err
}

// checkCopy fails if the data directory is a copy of another host's.
func checkCopy(ctx context.Context, env *cmdenv.Env, cfg *config.Config) error {
	if _, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		return nil // a running agent has already made this check
	}
	return enrollment.CheckCopy(ctx, enrollment.RejoinOptions{DataDir: cfg.DataDir, Now: env.Now, Dial: env.Dial})
}

// binaryWarnings warns if another installed fleet binary shadows the service's, or if this
// binary is newer than the running agent. agent is nil if none is running.
func binaryWarnings(ctx context.Context, env *cmdenv.Env, agent *fleet.LocalStatus) (all []fleet.Warning) {
	if manager, err := env.Manager(); err == nil {
		all = service.ShadowingWarnings(ctx, manager)
	}
	if agent == nil || len(all) > 0 {
		return all
	}
	if newer, _ := service.NewerVersion(env.Version, agent.Version); newer {
		all = append(all, fleet.Warning{
			Message: fmt.Sprintf("this binary is version %s, but the agent still runs %s", env.Version, agent.Version),
			Remedy:  "upgrade this host with fleet agent --service, or all hosts with fleet upgrade",
		})
	}
	return all
}

// warnOfHost prints the version and identity warnings of a running agent, so that repeating
// init or join does not report success without mentioning them.
func warnOfHost(ctx context.Context, env *cmdenv.Env, cfg *config.Config) {
	if agent, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		env.WarningLines(append(binaryWarnings(ctx, env, agent), doctor.IdentityWarnings(agent)...))
	}
}
