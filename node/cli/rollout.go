package cli

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

// rolloutFlags say on whom a command begins.
func rolloutFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "online", Usage: "skip offline hosts and list them"},
		&cli.StringFlag{Name: "canary", Usage: "run first on `N` hosts, or on named ones (web01,web02); continue if they succeed and you confirm"},
		&cli.StringFlag{Name: "pause", Usage: "wait `DURATION` after the canaries instead of prompting"},
	}
}

// checkCanary refuses what cannot be rolled out in two steps.
func (e *env) checkCanary(c *cli.Context) error {
	pause, err := durationFlag(c, "pause")
	switch {
	case err != nil:
		return err
	case c.String("canary") == "" && pause > 0:
		return usagef("--pause requires --canary").WithHint("for example, add --canary 1")
	case c.String("canary") == "":
		return nil
	case c.Bool("detach"):
		return usagef("--canary cannot be used with --detach: the client must check the canaries' results")
	case c.String("output") != formTable:
		return usagef("--canary cannot be used with --output %s: it sends two commands", c.String("output"))
	case pause == 0 && !e.inTTY && !c.Bool("yes") && !c.Bool("dry-run"):
		return usagef("cannot prompt after the canaries: stdin is not a terminal").WithHint("use --pause 10m to wait instead, or --yes to continue immediately")
	}
	return nil
}

// readCanary reads --canary: a number from least to most, or a node set.
func readCanary(c *cli.Context, o *rollout.Options, least, most int, allowed string) (err error) {
	text := c.String("canary")
	if o.Canary, err = strconv.Atoi(text); err == nil && (o.Canary < least || o.Canary > most) {
		return usagef("invalid --canary %s: expected a number %s, or host names", text, allowed)
	}
	if err != nil && text != "" {
		o.CanarySets, err = hostSets([]string{text})
		return err
	}
	return nil
}

// launch sends a bound command and follows it, on the canaries first if there are any.
func (e *env) launch(c *cli.Context, api *client.Client, command *run.Command) error {
	var plan rollout.Plan
	if c.String("canary") != "" {
		o := rollout.Options{Plain: true, For: []policy.Request{command.Permission()}}
		err := readCanary(c, &o, 1, math.MaxInt, "of 1 or more")
		if err == nil {
			plan, err = rollout.New(c.Context, api, command.Nodes, o)
		}
		if err != nil {
			return err
		}
	}
	var others string
	if len(plan.Phases) == 2 {
		if err := command.On(rollout.Nodes(plan.Phases[1].Hosts, command.Nodes)).CheckSize(); err != nil {
			return fleet.Errorf(fleet.KindOf(err), "--canary: %w", err).WithHint("select fewer hosts, or send large files with fleet cp")
		}
		others = fmt.Sprintf("the other %d", len(plan.Phases[1].Hosts))
		fmt.Fprintf(e.err, "first on %s, then on %s\n", escapeCell(foldHosts(plan.Phases[0].Hosts)), others)
	}
	if c.Bool("dry-run") {
		return e.dryRun(c, command)
	}
	if err := e.confirmMany(c, len(command.Nodes)); err != nil {
		return err
	}
	if others == "" {
		return e.send(c, api, command)
	}
	var incomplete error // the canaries succeeded, but some of their output is missing
	return plan.Run(c.Context, api, func(phase rollout.Phase, hosts []rollout.Host) (int, error) {
		part := command.On(rollout.Nodes(hosts, command.Nodes))
		if phase.Name != rollout.Canaries {
			if err := e.goOn(c, others); err != nil {
				return 0, err
			}
			return 0, errors.Join(e.send(c, api, part), incomplete)
		}
		err := e.send(c, api, part)
		if errors.Is(err, exitError(ExitPart)) {
			incomplete, err = err, nil
		} else if err != nil {
			fmt.Fprintf(e.err, "not started on %s: %s\n", others, escapeCell(foldHosts(plan.Phases[1].Hosts)))
		}
		return 0, err
	})
}

func foldHosts(hosts []rollout.Host) string { return nodeset.Fold(rollout.Names(hosts)) }

// phaseFlags set the canaries and the rate control of a patch rollout or an upgrade.
func phaseFlags(verb string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "canary", Value: "1", Usage: "start with `N` canary hosts, or with named ones: web01,web02 (default 1)"},
		&cli.StringFlag{Name: "concurrency", Value: "10%", Usage: verb + " `N` or N% of the other hosts at a time (default 10%)"},
		&cli.StringFlag{Name: "max-errors", Value: "0", Usage: "stop once more than `N` or N% of the other hosts have failed (default 0)"},
	}
}

// rolloutOptions reads phaseFlags.
func rolloutOptions(c *cli.Context) (o rollout.Options, err error) {
	o, err = rollout.ParseOptions(c.String("canary"), c.String("concurrency"), c.String("max-errors"))
	if err == nil && o.CanarySets != nil {
		o.CanarySets, err = hostSets(o.CanarySets)
	}
	return o, err
}

// phases writes who comes when.
func (e *env) phases(p rollout.Plan) {
	for _, phase := range p.Phases {
		fmt.Fprintf(e.err, "%-9s %s, %d at a time: %s\n", phase.Name, count(len(phase.Hosts), "host"), phase.AtOnce, escapeCell(planNames(phase)))
	}
	if len(p.Done) > 0 {
		fmt.Fprintf(e.err, "%-9s %s already up to date\n", "done", count(len(p.Done), "host"))
	}
	if len(p.Away) > 0 {
		fmt.Fprintf(e.err, "%-9s %s, skipped: %s\n", "offline", count(len(p.Away), "host"), escapeCell(foldHosts(p.Away)))
	}
}

// planNames are the names of a phase; of voters in their order.
func planNames(p rollout.Phase) string {
	names := rollout.Names(p.Hosts)
	if p.Name == rollout.Voters {
		return strings.Join(names, ", then ")
	}
	return nodeset.Fold(names)
}

// goOn waits or asks after the canaries.
func (e *env) goOn(c *cli.Context, others string) error {
	pause, _ := durationFlag(c, "pause") // it was checked
	switch {
	case pause > 0:
		fmt.Fprintf(e.err, "continuing with %s at %s; press Ctrl-C to stop here\n", others, e.now().Add(pause).Format("15:04:05"))
		if !sleep.For(c.Context, pause) {
			return fleet.Errorf(fleet.Invalid, "not started on %s", others)
		}
		return nil
	case c.Bool("yes"):
		return nil
	}
	if err := e.confirm("Continue with " + others + "?"); err != nil {
		return fmt.Errorf("not started on %s: %w", others, err)
	}
	return nil
}

// hostMark is the result of one host in a rollout's progress.
func (e *env) hostMark(status, reason string) string {
	if status == "Success" {
		return "ok"
	}
	return e.paint(e.errTTY, red, status) + ": " + escapeCell(firstOf(reason, "no reason was given"))
}

// unless0 is one more part of a summary line, or nothing if n is 0.
func unless0(n int, text string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", %d %s", n, text)
}
