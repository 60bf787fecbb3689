package agentcmd

import (
	"context"
	"fmt"
	"time"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/system/config"
)

// A host that was removed from its fleet while offline still looks enrolled. When "fleet join" gets
// a token on an enrolled host, it therefore asks the voters. If they confirm the removal, that is
// saved in the data directory as an enrollment.Gone, and the machine can join as a new host.

// How long and how often join checks that a running agent has detected its removal.
const (
	removalTimeout = 2 * time.Minute
	removalPoll    = 100 * time.Millisecond
)

// wasRemoved asks the voters whether this enrolled host was removed from its fleet. If
// so, the data directory records the removal when it returns.
func wasRemoved(ctx context.Context, env *cmdenv.Env, cfg *config.Config, token identity.JoinToken) (bool, error) {
	dir, info, err := enrollment.OpenDir(cfg.DataDir)
	if err != nil {
		return false, err
	}

	gone, err := askVotersOfRemoval(ctx, env, dir, info, token)
	if err != nil {
		return false, err
	}
	if gone == nil {
		return false, context.Cause(ctx) // nil, unless the question was interrupted
	}
	return true, recordRemoval(ctx, env, cfg, dir, info, gone)
}

// askVotersOfRemoval returns the record of this host's removal, or nil. If it gets no answer, it
// only warns, unless the hosts in the token do not know this host at all.
func askVotersOfRemoval(ctx context.Context, env *cmdenv.Env, dir *enrollment.Dir, info *enrollment.Fleet,
	token identity.JoinToken) (*enrollment.Gone, error) {
	warnUnconfirmed := func(err error) {
		message := fmt.Sprintf("could not confirm that this host is still in fleet %s: %v", info.Name, err)
		env.WarningLines([]fleet.Warning{{Message: message}})
	}

	id, err := dir.LoadIdentity(enrollment.Agent)
	if err != nil {
		warnUnconfirmed(err)
		return nil, nil
	}

	host := &enrollment.Rejoiner{Dir: dir, Info: info, Key: id.Key, Now: env.Now, Dial: env.Dial}
	gone, err := host.CheckMembership(ctx)
	if err != nil {
		if host.Unknown(ctx, token.Addresses) {
			return nil, fleet.Errorf(fleet.Conflict,
				"fleet %s does not know this host, probably because it was restored from an older backup", info.Name).
				WithHint("run fleet uninstall --purge, then repeat this command")
		}
		warnUnconfirmed(err)
	}
	return gone, nil
}

// recordRemoval saves this host's removal in the data directory, or waits for its running agent to do so.
func recordRemoval(ctx context.Context, env *cmdenv.Env, cfg *config.Config, dir *enrollment.Dir, info *enrollment.Fleet,
	gone *enrollment.Gone) error {
	status, err := client.OpenLocal(cfg.Socket).Status(ctx)
	agentRunning := err == nil && status.InstanceId == info.Node
	if !agentRunning {
		return dir.SaveGone(*gone)
	}

	// A running agent writes to the data directory until it detects the removal itself.
	env.Tellf("this host was removed from its fleet; waiting for its agent to detect that\n")
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	for sleep.For(ctx, removalPoll) {
		recorded, err := dir.Gone()
		if err != nil {
			return err
		}
		if recorded != nil {
			return nil
		}
	}
	return fleet.Errorf(fleet.Conflict, "this host was removed from fleet %s, but its agent has not detected that yet", info.Name).
		WithHint("stop the agent, then run the same command again")
}
