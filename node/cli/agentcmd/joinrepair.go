package agentcmd

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/system/config"
)

// repairFiles repairs an enrolled host's data directory, and reports each repair. It returns any
// damage that still stops the agent.
func repairFiles(ctx context.Context, env *cmdenv.Env, cfg *config.Config) *enrollment.Damage {
	found := enrollment.Repair(ctx, enrollment.RepairOptions{DataDir: cfg.DataDir, Now: env.Now, Dial: env.Dial})
	for _, damage := range found {
		if damage.Stops == enrollment.StopsNothing {
			env.Say(damage.Message)
		}
	}
	return enrollment.FirstWithImpact(enrollment.StopsAgent, found)
}

// repairBeforeJoin keeps join from reporting a host as enrolled if its agent cannot start. It reads
// the token only if the host cannot repair itself.
func repairBeforeJoin(ctx context.Context, env *cmdenv.Env, cfg *config.Config, readToken tokenReader) error {
	damage := repairFiles(ctx, env, cfg)
	if damage == nil {
		return nil
	}
	if !damage.NeedsToken() {
		return damage.Err()
	}
	if _, err := client.OpenLocal(cfg.Socket).Status(ctx); err == nil {
		return fleet.Errorf(fleet.Conflict, "%s", damage.Message).WithHint("stop the agent, then run the same command again")
	}

	env.Say(damage.Message)
	token, err := readToken()
	if err != nil {
		return err
	}
	options := enrollment.RepairOptions{DataDir: cfg.DataDir, Now: env.Now, Dial: env.Dial}
	if err := enrollment.RepairWithToken(ctx, options, token); err != nil {
		return cmdenv.UnavailableAsNoQuorum(err)
	}

	// Some files can be checked only now.
	if remaining := repairFiles(ctx, env, cfg); remaining != nil {
		return remaining.Err()
	}
	env.Say("repaired the data directory with the join token")
	return nil
}
