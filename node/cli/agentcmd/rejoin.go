package agentcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/credentials"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// This file implements "fleet join --rejoin". The host is already enrolled and still has its key, so
// it needs no join token. If the machine is a clone of another host, such as a restored disk image,
// it first takes over that host's identity.

// rejoin reconnects a host that lost contact with its fleet, because addresses changed or its
// certificate expired while it was offline.
func rejoin(env *cmdenv.Env, c *cli.Context) error {
	if opt.TokenFile.IsSet(c) || hostconfig.Opt.NodeName.IsSet(c) {
		return cmdenv.Usagef("--token-file and --node-name cannot be used with --rejoin, which keeps the host's key and name").
			WithHint("to join as a new host, use an empty --data-dir and run: fleet join --token-file FILE")
	}
	if opt.ActivationID.IsSet(c) {
		return cmdenv.Usagef("--activation-id cannot be used with --rejoin, which needs no activation")
	}

	addresses, err := credentials.ParseAddresses("ADDRESS", c.Args().Slice())
	if err != nil {
		return err
	}
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}

	env.Sent = true
	opts := enrollment.RejoinOptions{DataDir: cfg.DataDir, Addresses: addresses, Now: env.Now, Dial: env.Dial}

	// Being a copy is not an error here: the machine takes over the identity of the original.
	if err := checkCopy(c.Context, env, cfg); err != nil && !enrollment.IsCopy(err) {
		return err
	}
	took, err := enrollment.TakeOver(c.Context, opts)
	if err != nil {
		return err
	}
	if took {
		env.Say("this machine now has the host's identity; do not start the original again")
	}

	r, err := enrollment.RejoinHost(c.Context, opts)
	if err != nil {
		// The only voter has no other host to contact, so the takeover is all that it needs.
		onlyTakeover := took && len(addresses) == 0 && !opt.Foreground.Get(c)
		if onlyTakeover && isOnlyVoter(cfg) {
			env.Say("this host is the only voter, so it renews its own certificate; if its agent is stopped, run: fleet agent --service")
			return nil
		}
		return err
	}
	printRejoinResult(env, r)

	if opt.Foreground.Get(c) {
		return runAgent(c.Context, env, cfg, service.NewNotifier(env.Getenv))
	}
	if _, err := env.Local(c).Status(c.Context); err != nil { // a running agent reconnects automatically
		fmt.Fprintf(env.Out, "start  %s\n", hostconfig.AgentHint(c, cfg))
	}
	return nil
}

// isOnlyVoter reports whether the data directory shows this host as its fleet's only voter.
func isOnlyVoter(cfg *config.Config) bool {
	enrolled, err := enrollment.ReadEnrolledFleet(cfg.DataDir)
	return err == nil && enrolled != nil && enrolled.Alone(cfg.DataDir)
}

// printRejoinResult prints the state of the host's certificate, and which addresses responded.
func printRejoinResult(env *cmdenv.Env, r *enrollment.Rejoined) {
	fmt.Fprintf(env.Out, "fleet  %s  %s\n", display.EscapeCell(r.Name), r.Fleet)
	state := "its certificate will be renewed once there is a quorum"
	if r.Renewed {
		state = "certificate renewed"
	}
	fmt.Fprintf(env.Out, "node        %s  %s  %s\n", display.EscapeCell(r.NodeName), r.Node, state)

	for _, p := range r.Answered {
		fmt.Fprintf(env.Out, "reachable   %s  %s\n", p.Address, p.Node)
	}
	for _, addr := range r.Silent {
		fmt.Fprintf(env.Out, "unreachable %s  will be retried\n", addr)
	}
	for _, warning := range r.Warnings {
		env.WarningLines([]fleet.Warning{{Message: warning}})
	}
}
