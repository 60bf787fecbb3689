package quorumcmd

// This file implements "fleet quorum renew", which signs new voter certificates with the root key.

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/operator/voters"
)

func quorumRenew(env *cmdenv.Env, c *cli.Context) error {
	if opt.Here.Get(c) {
		return renewHere(env, c)
	}
	if hostconfig.Opt.DataDir.IsSet(c) || hostconfig.Opt.Config.IsSet(c) {
		return cmdenv.Usagef("--data-dir and --config require --here")
	}

	return withRootKey(renewThroughAPI)(env, c)
}

// renewThroughAPI renews the certificates of running voters.
func renewThroughAPI(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	done, err := r.Renew(c.Context, c.Args().Slice())
	if err != nil {
		return err
	}
	return printCommitted(env, c, r.API, done)
}

// renewHere renews the certificates in a data directory.
func renewHere(env *cmdenv.Env, c *cli.Context) error {
	if c.Args().Present() {
		return cmdenv.Usagef("--here applies to this host and takes no NODE")
	}
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	file, root, err := env.OpenRootKey(c)
	if err != nil {
		return err
	}

	until, err := enrollment.RenewHere(cfg.DataDir, root, file, env.Now())
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Out, "certificates until %s\n", until.UTC().Format(time.DateOnly))
	fmt.Fprintf(env.Out, "start  %s\n", hostconfig.AgentHint(c, cfg))
	return nil
}
