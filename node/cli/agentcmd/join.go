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
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/operator/credentials"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
	"fleet/node/system/service"
)

// How long and how often join checks that a running agent has detected its removal.
const (
	removalTimeout = 2 * time.Minute
	removalPoll    = 100 * time.Millisecond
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

Exit codes: 0 success, 1 failed, 3 no quorum, 4 permission denied, 64 usage error`,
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

	// A clone can join as a new host, unless it has a copy of the fleet's state.
	if err := checkCopy(c.Context, env, cfg); err != nil {
		canReadToken := hasToken || env.InTTY
		canJoinAsNew := enrollment.IsCopy(err) && canReadToken && !enrollment.HasLog(cfg.DataDir)
		if !canJoinAsNew {
			return err
		}
		env.Notes([]string{err.Error() + ". With a token, it joins as a new host"})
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
	}
	return resumeEnrollment(env, c, cfg, enrolled)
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
			fmt.Fprintln(env.Err, "the fleet is busy, possibly with other joining hosts; retrying for two minutes")
		},
	}
	env.Sent = true // later errors are not usage errors
	r, err := enrollment.Join(c.Context, opts)

	// A name in the activation takes precedence over the system's host name. So send that only in a
	// second attempt, once the voters have reported that the activation has none.
	refusal, isRefusal := errors.AsType[*fleet.Error](err)
	needsName := isRefusal && refusal.Code == fleet.CodeNoNodeName
	if needsName && opts.NodeName == "" {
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

// printJoinResult prints the new host's identity, where it keeps its files, and any warnings.
func printJoinResult(env *cmdenv.Env, cfg *config.Config, opts enrollment.JoinOptions, r *enrollment.JoinResult, plan *setup.Plan) {
	fmt.Fprintf(env.Out, "fleet       %s  %s\n", display.EscapeCell(r.Name), r.Fleet)
	fmt.Fprintf(env.Out, "node        %s  %s  at %s\n", display.EscapeCell(r.NodeName), r.Node, opts.Advertise)

	warnings := slices.Clone(r.Warnings)
	if r.Replaces != "" {
		fmt.Fprintf(env.Out, env.Wording("replaces    %s, which is of the fleet no more\n",
			"replaces    %s, which was removed from the fleet\n"), r.Replaces)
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
	fmt.Fprintln(env.Err, "this host was removed from its fleet; waiting for its agent to detect that")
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
// env.Wording keeps the text of earlier releases for scripts, and gives a terminal the second one.
func printRejoinResult(env *cmdenv.Env, r *enrollment.Rejoined) {
	fmt.Fprintf(env.Out, "fleet  %s  %s\n", display.EscapeCell(r.Name), r.Fleet)
	state := env.Wording("its certificate is renewed when the voters have found each other",
		"its certificate will be renewed once there is a quorum")
	if r.Renewed {
		state = env.Wording("has a certificate of today", "certificate renewed")
	}
	fmt.Fprintf(env.Out, "node        %s  %s  %s\n", display.EscapeCell(r.NodeName), r.Node, state)

	for _, p := range r.Answered {
		fmt.Fprintf(env.Out, env.Wording("answers     %s  %s\n", "reachable   %s  %s\n"), p.Address, p.Node)
	}
	for _, addr := range r.Silent {
		fmt.Fprintf(env.Out, env.Wording("silent      %s  is asked again until a host of the fleet answers\n",
			"unreachable %s  will be retried\n"), addr)
	}
	for _, warning := range r.Warnings {
		env.WarningLines([]fleet.Warning{{Message: warning}})
	}
}
