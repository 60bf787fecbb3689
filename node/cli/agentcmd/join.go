package agentcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
)

// JoinCommand returns "fleet join".
func JoinCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "join", Category: cmdenv.CategoryHost, ArgsUsage: "[ADDRESS...]", Usage: "join this host to a fleet",
		Description: `Enroll this host, install and start the service, and wait until the agent is ready. If
join is interrupted, run it again to finish.

The join token comes from --token-file, FLEET_TOKEN or a prompt, never an argument,
which other users could see. With a token from "fleet activation create --replaces",
the host takes the name of the host it replaces.

For an activation from the SSM API, pass its ID with --activation-id, and its
activation code in place of the token.

--rejoin reconnects a host that lost contact with its fleet and renews its
certificate. The host keeps its key, ID and name, and needs no token. If all
addresses changed, run it on one voter with the new addresses of any hosts; those
that respond learn where the voters are. A running agent continues automatically.

On a clone of a running host, join enrolls the machine as a new host. If the clone
replaces the original instead, shut that down and use --rejoin.

On a host with damaged files, join uses the token to fetch them again. If the host's
key is lost, it enrolls the machine as a new host.

Examples:
  fleet join --token-file t
  fleet join --activation-id 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b --token-file code
  fleet join --rejoin
  fleet join --rejoin 10.0.0.5:7790 10.0.0.6:7790

Exit codes: 0 success, 1 failed, 2 the host was already enrolled, but not as requested,
3 no quorum, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.TokenFile.Define("`FILE` with the join token from \"fleet activation create\"; - reads stdin"),
			opt.ActivationID.Define("`ID` of an activation from the SSM API; the token is then its activation code"),
			opt.Rejoin.Define("reconnect this previously enrolled host; arguments are addresses (HOST:PORT) of hosts in its fleet"),
			hostconfig.Opt.NodeName.Define("`NAME` of this host (default: from the activation, or the system's host name)"),
			opt.OpenFirewall.Define(openFirewallUsage),
		}, enrolFlags(), hostconfig.Flags()),
	}, cmdenv.AnyArgs, join)
}

// join enrolls this machine. It is safe to repeat: what it does depends on whether the data directory
// is new, damaged, a clone of another host's, or already enrolled.
func join(env *cmdenv.Env, c *cli.Context) error {
	installsService := !opt.Rejoin.Get(c) && !opt.Foreground.Get(c) && !opt.EnrollOnly.Get(c)
	if err := checkOpenFirewall(c, installsService); err != nil {
		return err
	}

	if opt.Rejoin.Get(c) {
		return rejoin(env, c)
	}
	if c.Args().Present() {
		return joinArgumentError(c.Args())
	}
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}

	env.IgnoreBrokenPipe()
	readToken := sync.OnceValues(func() (identity.JoinToken, error) { // stdin can be read only once
		return Token(env, opt.TokenFile.Get(c), opt.ActivationID.Get(c))
	})
	hasToken := opt.TokenFile.Get(c) != "" || env.Getenv("FLEET_TOKEN") != ""

	if err := repairBeforeJoin(c.Context, env, cfg, readToken); err != nil {
		return err
	}

	canReadToken := hasToken || env.InTTY
	if err := checkCloneCanJoin(c.Context, env, cfg, canReadToken); err != nil {
		return err
	}

	enrolled, err := enrollment.ReadEnrolledFleet(cfg.DataDir)
	if err != nil {
		return err
	}
	if enrolled == nil {
		return joinAsNew(env, c, cfg, readToken)
	}
	if hasToken {
		return joinAgain(env, c, cfg, enrolled, readToken)
	}

	if enrolled.Alone(cfg.DataDir) { // the user probably ran init on every host
		hint := fleet.HintOf(enrolled.AlreadyEnrolledError(cfg.DataDir))
		env.WarningLines([]fleet.Warning{{
			Message: "nothing was joined: this host has a fleet of its own, " + enrolled.Name,
			Remedy:  strings.ReplaceAll(hint, "\n", " "),
		}})
		env.ExitPartial(cmdenv.ExitSome)
	}
	return resumeEnrollment(env, c, cfg, enrolled)
}

// checkCloneCanJoin fails if this machine is a clone of another host and cannot join as a new one.
// That requires a token, and a data directory without a copy of the fleet's Raft log.
func checkCloneCanJoin(ctx context.Context, env *cmdenv.Env, cfg *config.Config, canReadToken bool) error {
	err := checkCopy(ctx, env, cfg)
	if !enrollment.IsCopy(err) {
		return err // nil, unless the check itself failed
	}
	if !canReadToken || enrollment.HasLog(cfg.DataDir) {
		return err
	}

	env.Notes([]string{err.Error() + ". With a token, it joins as a new host"})
	return nil
}

// joinArgumentError explains what to use instead of the arguments that were passed to join.
func joinArgumentError(args cli.Args) error {
	const suspiciousLength = 64

	arg := args.First()
	mayBeToken := len(arg) >= suspiciousLength || identity.IsJoinToken(arg) || identity.IsActivationCode(arg)
	if args.Len() > 1 || mayBeToken {
		// Do not print the argument: it may be a token.
		return cmdenv.Usagef("fleet join takes no arguments; do not pass a token on the command line, " +
			"where every user of this host can see it").
			WithHint("use --token-file FILE or FLEET_TOKEN; if you typed a token here, create a new activation")
	}

	if _, err := os.Stat(arg); err == nil {
		return cmdenv.Usagef("fleet join takes no arguments").
			WithHint("to read the token from that file, run: fleet join --token-file %s", cmdenv.ShellWord(arg))
	}
	return cmdenv.Usagef("fleet join takes no address or host name: the join token contains the addresses").
		WithHint("run fleet activation create on a host of the fleet, then run fleet join here and paste the token")
}

// tokenReader returns the join token, prompting for it if necessary.
type tokenReader func() (identity.JoinToken, error)

// joinAgain handles a join with a token on an enrolled host. The host keeps its identity unless
// it was removed from its fleet.
func joinAgain(env *cmdenv.Env, c *cli.Context, cfg *config.Config, enrolled *enrollment.Fleet, readToken tokenReader) error {
	token, err := readToken()
	if errors.Is(err, fs.ErrNotExist) {
		// The token file may have been deleted after the first run.
		return resumeEnrollment(env, c, cfg, enrolled)
	}
	if err != nil {
		return fleet.Errorf(fleet.Conflict, "%v; %w", enrolled.AlreadyEnrolledError(cfg.DataDir), err)
	}

	removed, err := wasRemoved(c.Context, env, cfg, token)
	if err != nil {
		return err
	}
	if removed {
		return joinAsNew(env, c, cfg, readToken)
	}

	// A token identifies its fleet by the hash of the root key.
	if root := enrolled.Root(); token.Root != fleet.Sum(root[:]) {
		return enrolled.AlreadyEnrolledError(cfg.DataDir)
	}
	reportMissingLabels(c.Context, env, cfg, token)
	return resumeEnrollment(env, c, cfg, enrolled)
}

// joinAsNew enrolls this machine as a new host and starts its agent.
func joinAsNew(env *cmdenv.Env, c *cli.Context, cfg *config.Config, readToken tokenReader) error {
	plan, err := planServiceInstall(env, c, cfg)
	if err != nil {
		return err
	}
	if err := preflight(env, c, cfg, plan); err != nil {
		return err
	}

	token, err := readToken()
	if err != nil {
		return err
	}
	address, err := setup.Advertise(c.Context, cfg, slices.Concat(token.Addresses, setup.DefaultRoute)...)
	if err != nil {
		return err
	}

	opts := enrollment.JoinOptions{
		DataDir:   cfg.DataDir,
		Token:     token,
		NodeName:  cfg.Name,
		Advertise: address,
		Now:       env.Now,
		Dial:      env.Dial,
		OnSlow:    func(addr string) { fmt.Fprintf(env.Err, "no response from %s; trying the next host\n", addr) },
		Busy: func() {
			env.Tellf("the fleet is busy, possibly with other joining hosts; retrying for two minutes\n")
		},
	}
	env.Sent = true // later errors are not usage errors
	r, err := enrollment.Join(c.Context, opts)

	// A name in the activation takes precedence over the system's host name. So send that only in a
	// second attempt, once the voters have reported that the activation has none.
	if isMissingNodeName(err) && opts.NodeName == "" {
		if opts.NodeName, err = setup.NodeName(cfg, env.Hostname); err != nil {
			return err
		}
		r, err = enrollment.Join(c.Context, opts)
	}
	if err != nil {
		explainJoin(env, c, cfg, token, err)
		return cmdenv.UnavailableAsNoQuorum(err)
	}

	printJoinResult(env, cfg, opts, r, plan)
	printStartHint(env, c, cfg)
	return startAfterEnroll(env, c, cfg, plan)
}

// isMissingNodeName reports whether the voters rejected a join because the host has no name.
func isMissingNodeName(err error) bool {
	refusal, ok := errors.AsType[*fleet.Error](err)
	return ok && refusal.Code == fleet.CodeNoNodeName
}

// printJoinResult prints the new host's identity, where it keeps its files, and any warnings.
func printJoinResult(env *cmdenv.Env, cfg *config.Config, opts enrollment.JoinOptions, r *enrollment.JoinResult, plan *setup.Plan) {
	fmt.Fprintf(env.Out, "fleet       %s  %s\n", display.EscapeCell(r.Name), r.Fleet)
	fmt.Fprintf(env.Out, "node        %s  %s  at %s\n", display.EscapeCell(r.NodeName), r.Node, opts.Advertise)

	warnings := slices.Clone(r.Warnings)
	if r.Replaces != "" {
		fmt.Fprintf(env.Out, "replaces    %s, which was removed from the fleet\n", r.Replaces)
		if opts.NodeName != "" && opts.NodeName != r.NodeName {
			warnings = append(warnings, fmt.Sprintf(
				"this host is named %s, after the host it replaces, not %s; rename it with: fleet node rename %s NAME",
				r.NodeName, opts.NodeName, r.Node))
		}
	}

	printLocations(env, cfg, plan)
	for _, warning := range warnings {
		env.WarningLines([]fleet.Warning{{Message: warning}})
	}
}
