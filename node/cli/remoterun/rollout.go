package remoterun

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

// RolloutFlags returns the flags for canaries and for skipping offline hosts.
func RolloutFlags() []cli.Flag {
	return []cli.Flag{
		cmdenv.Opt.Online.Define("skip offline hosts and list them"),
		Opt.Canary.Define("run first on `N` hosts, or on named ones (web01,web02); continue if they succeed and you confirm"),
		Opt.Pause.Define("wait `DURATION` after the canaries instead of prompting"),
	}
}

// CheckCanary rejects flag combinations that a canary rollout cannot support.
func CheckCanary(env *cmdenv.Env, c *cli.Context) error {
	pause, err := Opt.Pause.Duration(c)
	switch {
	case err != nil:
		return err
	case Opt.Canary.Get(c) == "" && pause > 0:
		return cmdenv.Usagef("--pause requires --canary").WithHint("for example, add --canary 1")
	case Opt.Canary.Get(c) == "":
		return nil
	case Opt.Detach.Get(c):
		return cmdenv.Usagef("--canary cannot be used with --detach: the client must check the canaries' results")
	case cmdenv.Opt.Output.Get(c) != cmdenv.FormTable:
		return cmdenv.Usagef("--canary cannot be used with --output %s: it sends two commands", cmdenv.Opt.Output.Get(c))
	case pause == 0 && !env.InTTY && !cmdenv.Opt.Yes.Get(c) && !cmdenv.Opt.DryRun.Get(c):
		return cmdenv.Usagef("cannot prompt after the canaries: stdin is not a terminal").
			WithHint("use --pause 10m to wait instead, or --yes to continue immediately")
	}
	return nil
}

// ReadCanary parses --canary, which is either a node set or a number in the range [least, most].
// It sets o.Canary or o.CanarySets. allowed describes the range for the error, as in "of 1 or more".
func ReadCanary(c *cli.Context, o *rollout.Options, least, most int, allowed string) (err error) {
	text := Opt.Canary.Get(c)
	o.Canary, err = strconv.Atoi(text)
	isNumber := err == nil

	if isNumber && (o.Canary < least || o.Canary > most) {
		return cmdenv.Usagef("invalid --canary %s: expected a number %s, or host names", text, allowed)
	}
	if !isNumber && text != "" {
		o.CanarySets, err = cmdenv.HostSets([]string{text})
		return err
	}
	return nil
}

// Launch sends a bound command and follows it, on the canaries first if there are any.
func Launch(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command) error {
	if command.Uninstalls() && !cmdenv.Opt.Quiet.Get(c) {
		env.Notes([]string{`a host that uninstalls fleet never reports a result; use "fleet unenroll", or --detach and then "fleet node rm"`})
	}

	hasOutput := !cmdenv.Opt.DryRun.Get(c) && command.RebootKind() != run.ManagedReboot
	if err := checkQuiet(env, c, len(command.Nodes)); err != nil && hasOutput {
		return err
	}
	plan, err := planCanaries(c, api, command)
	if err != nil {
		return err
	}

	// There is no second phase without --canary, or if all hosts are canaries.
	twoPhases := len(plan.Phases) == 2
	if twoPhases {
		canaries, rest := plan.Phases[0].Hosts, plan.Phases[1].Hosts

		// Find out now if the second command is too large, before the canaries have run.
		second := command.On(rollout.Nodes(rest, command.Nodes))
		if err := second.CheckSize(); err != nil {
			return fleet.Errorf(fleet.KindOf(err), "--canary: %w", err).WithHint("select fewer hosts, or send large files with fleet cp")
		}
		fmt.Fprintf(env.Err, "first on %s, then on %s\n", display.EscapeCell(FoldHosts(canaries)), othersText(rest))
	}

	if cmdenv.Opt.DryRun.Get(c) {
		return dryRun(env, c, api, command)
	}
	if err := confirm(env, c, command); err != nil {
		return err
	}
	if !twoPhases {
		return send(env, c, api, command)
	}
	return sendCanariesFirst(env, c, api, command, plan)
}

// planCanaries divides a command's hosts into the canaries and the rest. Without --canary, the
// plan is empty.
func planCanaries(c *cli.Context, api *client.Client, command *run.Command) (rollout.Plan, error) {
	if Opt.Canary.Get(c) == "" {
		return rollout.Plan{}, nil
	}

	options := rollout.Options{
		Plain: true, // voters and offline hosts are treated like any other host
		For:   []policy.Request{command.Permission()},
	}
	if err := ReadCanary(c, &options, 1, math.MaxInt, "of 1 or more"); err != nil {
		return rollout.Plan{}, err
	}
	return rollout.New(c.Context, api, command.Nodes, options)
}

// sendCanariesFirst sends the command to the plan's canaries, and then to its other hosts. Canaries
// that skip every step have tested nothing, so a host with another operating system follows them.
func sendCanariesFirst(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command, plan rollout.Plan) error {
	canaries, rest := plan.Phases[0].Hosts, slices.Clone(plan.Phases[1].Hosts)
	on := func(hosts []rollout.Host) *run.Command { return command.On(rollout.Nodes(hosts, command.Nodes)) }
	stop := func(err error) error {
		fmt.Fprintf(env.Err, "not started on %s: %s\n", othersText(rest), display.EscapeCell(FoldHosts(rest)))
		return err
	}

	// ExitPart means that the canaries succeeded, but some of their output is missing. That does
	// not stop the rollout, so it is saved for the exit status.
	var missingOutput error
	var idle []rollout.Host
	for {
		first := on(canaries)
		first.NoteLaterHosts(FoldHosts(rest))
		answers, err := sendForAnswers(env, c, api, first)
		if errors.Is(err, cmdenv.ExitError(cmdenv.ExitPart)) {
			missingOutput = err
		} else if err != nil {
			return stop(err)
		}
		if !answers.allSkipped() {
			break
		}

		idle = append(idle, canaries...)
		next, err := rollout.NextCanary(idle, rest)
		if err != nil {
			return stop(err)
		}
		if next == nil || len(rest) == 1 {
			break
		}
		canaries = []rollout.Host{*next}
		rest = slices.DeleteFunc(rest, func(h rollout.Host) bool { return h.ID == next.ID })
		fmt.Fprintf(env.Err, "every step was skipped, so the next canary is %s\n", display.EscapeCell(next.Name))
	}

	if err := proceedAfterCanaries(env, c, othersText(rest)); err != nil {
		return err
	}
	return errors.Join(send(env, c, api, on(rest)), missingOutput)
}

// othersText describes the hosts that follow the canaries.
func othersText(rest []rollout.Host) string { return fmt.Sprintf("the other %d", len(rest)) }

// allSkipped reports whether no host that has finished ran a step.
func (a *Answers) allSkipped() bool {
	for _, result := range a.Final {
		if !result.Has(fleet.NoStepRan) {
			return false
		}
	}
	return true
}

// FoldHosts formats the names of hosts as a node set, such as web[01-20].
func FoldHosts(hosts []rollout.Host) string { return nodeset.Fold(rollout.Names(hosts)) }

// PhaseFlags set the canaries and the rate control of a patch rollout or an upgrade.
func PhaseFlags(verb string) []cli.Flag {
	return []cli.Flag{
		Opt.Canary.Default("1").Define("start with `N` canary hosts, or with named ones: web01,web02 (default 1)"),
		Opt.Concurrency.Default("10%").Define(verb + " `N` or N% of the other hosts at a time (default 10%)"),
		Opt.MaxErrors.Default("0").Define("stop once more than `N` or N% of the other hosts have failed (default 0)"),
	}
}

// RolloutOptions reads PhaseFlags.
func RolloutOptions(c *cli.Context) (o rollout.Options, err error) {
	o, err = rollout.ParseOptions(Opt.Canary.Get(c), Opt.Concurrency.Get(c), Opt.MaxErrors.Get(c))
	if err == nil && o.CanarySets != nil {
		o.CanarySets, err = cmdenv.HostSets(o.CanarySets)
	}
	return o, err
}

// PrintPhases prints the hosts of each rollout phase to stderr.
func PrintPhases(env *cmdenv.Env, p rollout.Plan) {
	for _, phase := range p.Phases {
		fmt.Fprintf(env.Err, "%-9s %s, %d at a time: %s\n",
			phase.Name, display.Count(len(phase.Hosts), "host"), phase.AtOnce, display.EscapeCell(planNames(phase)))
	}
	if len(p.Done) > 0 {
		fmt.Fprintf(env.Err, "%-9s %s already up to date\n", "done", display.Count(len(p.Done), "host"))
	}
	if len(p.Away) > 0 {
		fmt.Fprintf(env.Err, "%-9s %s, skipped: %s\n", "offline", display.Count(len(p.Away), "host"), display.EscapeCell(FoldHosts(p.Away)))
	}
}

// planNames formats the host names of a phase. Voters are listed in rollout order.
func planNames(p rollout.Phase) string {
	names := rollout.Names(p.Hosts)
	if p.Name == rollout.Voters {
		return strings.Join(names, ", then ")
	}
	return nodeset.Fold(names)
}

// proceedAfterCanaries waits for --pause, or else asks for confirmation.
func proceedAfterCanaries(env *cmdenv.Env, c *cli.Context, others string) error {
	pause, _ := Opt.Pause.Duration(c) // validated by CheckCanary
	switch {
	case pause > 0:
		fmt.Fprintf(env.Err, "continuing with %s at %s; press Ctrl-C to stop here\n", others, env.Now().Add(pause).Format("15:04:05"))
		if !sleep.For(c.Context, pause) {
			return fleet.Errorf(fleet.Invalid, "not started on %s", others)
		}
		return nil
	case cmdenv.Opt.Yes.Get(c):
		return nil
	}
	if err := env.Confirm("Continue with " + others + "?"); err != nil {
		return fmt.Errorf("not started on %s: %w", others, err)
	}
	return nil
}

// HostMark is the result of one host in a rollout's progress.
func HostMark(env *cmdenv.Env, status, reason string) string {
	if status == "Success" {
		return "ok"
	}
	return env.Paint(env.ErrTTY, cmdenv.Red, status) + ": " + display.EscapeCell(cmdenv.FirstOf(fleet.PlainReason(reason), "no reason was given"))
}

// CountIfAny returns ", n text" for a summary line, or "" if n is 0.
func CountIfAny(n int, text string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", %d %s", n, text)
}

// dryRun lists the hosts that would run a command.
func dryRun(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command) error {
	offline := command.WouldSkip(c.Context, api)
	nodes := command.Nodes
	table := func(w io.Writer) {
		slices.SortFunc(nodes, targets.ByName)
		display.WriteHosts(w, nodes)

		text := display.Count(len(nodes)-len(offline), "host") + " would run it"
		concurrency, maxErrors := command.Limits()
		if limits := RateControlText(concurrency, maxErrors, len(nodes)); limits != "" {
			text += ": " + limits
		}
		fmt.Fprintln(env.Err, text)

		isOnline := func(n fleet.NodeView) bool { return offline[n.InstanceId] == 0 }
		if skipped := slices.DeleteFunc(slices.Clone(nodes), isOnline); len(skipped) > 0 {
			env.Say("offline, and would be skipped: " + cmdenv.FoldViews(skipped))
		}
	}
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeNodesResult{Nodes: nodes}, Names: targets.IDs(nodes), Table: table})
}
