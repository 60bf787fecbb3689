package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/ssm"
)

// rolloutFlags say on whom a command begins.
func rolloutFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "online", Usage: "leave out the hosts that the fleet does not hear now, and name them"},
		&cli.StringFlag{Name: "canary", Usage: "run it first on `N` of the hosts, or on those named: web01,web02; on the others when it succeeded there and you say so"},
		&cli.StringFlag{Name: "pause", Usage: "after the canaries wait `DURATION` instead of asking"},
	}
}

// onlyOnline leaves hosts out that the fleet does not hear.
func (e *env) onlyOnline(c *cli.Context, api *client.Client, s *selection) error {
	if !c.Bool("online") || len(s.nodes) == 0 {
		return nil
	}
	silent, err := lost(c.Context, api, namesOf(s.nodes), false)
	if err != nil || len(silent) == 0 {
		return err
	}
	var out []string
	s.nodes = slices.DeleteFunc(s.nodes, func(n fleet.NodeView) bool {
		_, is := silent[n.InstanceId]
		if is {
			out = append(out, firstOf(n.Name, string(n.InstanceId)))
		}
		return is
	})
	if len(s.nodes) == 0 {
		return fleet.Errorf(fleet.NotFound, "none of these hosts is online: %s", foldNames(out)).WithHint("since when: fleet node ls")
	}
	if s.named = true; len(s.nodes) > maxNamed {
		return usagef("--online names the hosts, and %d are more than the %d that can be named", len(s.nodes), maxNamed).withHint(tooManyTargetsHint)
	}
	if !c.Bool("quiet") {
		e.notes([]string{"left out, the fleet does not hear them: " + foldNames(out)})
	}
	return nil
}

// checkCanary refuses what cannot be rolled out in two steps.
func (e *env) checkCanary(c *cli.Context) error {
	pause, err := durationFlag(c, "pause")
	switch {
	case err != nil:
		return err
	case c.String("canary") == "" && pause > 0:
		return usagef("--pause is the time after the canaries").withHint("which they are: --canary 1")
	case c.String("canary") == "":
		return nil
	case c.Bool("detach"):
		return usagef("--canary and --detach exclude each other: somebody has to see how it went")
	case c.String("output") != formTable:
		return usagef("--canary is two commands, --output %s the result of one", c.String("output"))
	case pause == 0 && !e.inTTY && !c.Bool("yes") && !c.Bool("dry-run"):
		return usagef("there is no terminal to answer on after the canaries").withHint("--pause 10m waits instead, --yes goes on at once")
	}
	return nil
}

// roll runs a command, on the canaries first if there are any.
func (e *env) roll(c *cli.Context, api *client.Client, req *ssm.SendCommandRequest, s *selection) error {
	first, rest, err := canaries(c, api, s.nodes)
	if err != nil {
		return err
	}
	if len(first) == 0 || len(rest) == 0 {
		return e.launch(c, api, req, s.nodes)
	}
	others := fmt.Sprintf("the other %d", len(rest))
	fmt.Fprintf(e.err, "first on %s, then on %s\n", escapeCell(foldViews(first)), others)
	if c.Bool("dry-run") {
		return e.dryRun(c, req, s.nodes)
	}
	if err := e.confirmMany(c, len(s.nodes)); err != nil {
		return err
	}
	on := func(nodes []fleet.NodeView) error {
		part := *req
		part.InstanceIds, part.Targets = nil, nil
		(&selection{named: true, nodes: nodes}).fill(&part)
		return e.send(c, api, &part, nodes)
	}
	err = on(first)
	if missing := exitError(ExitPart); err != nil && !errors.Is(err, missing) {
		fmt.Fprintf(e.err, "it did not begin on %s: %s\n", others, escapeCell(foldViews(rest)))
		return err
	}
	if err := e.goOn(c, others); err != nil {
		return err
	}
	return errors.Join(on(rest), err)
}

// goOn waits or asks after the canaries.
func (e *env) goOn(c *cli.Context, others string) error {
	pause, _ := durationFlag(c, "pause") // it was checked
	switch {
	case pause > 0:
		fmt.Fprintf(e.err, "%s follow at %s; Ctrl-C leaves them as they are\n", others, e.now().Add(pause).Format("15:04:05"))
		if !sleep.For(c.Context, pause) {
			return fleet.Errorf(fleet.Invalid, "it did not begin on %s", others)
		}
		return nil
	case c.Bool("yes"):
		return nil
	}
	if err := e.confirm("Go on with " + others + "?"); err != nil {
		return fmt.Errorf("it did not begin on %s: %w", others, err)
	}
	return nil
}

// canaries parts hosts into those that come first and the others. Of a number they
// are the first by name that the fleet hears: others would show nothing.
func canaries(c *cli.Context, api *client.Client, nodes []fleet.NodeView) (first, rest []fleet.NodeView, err error) {
	text := c.String("canary")
	if text == "" {
		return nil, nodes, nil
	}
	is := map[fleet.NodeID]bool{}
	if n, err := strconv.Atoi(text); err != nil {
		d, err := newDirectory(c, api)
		if err != nil {
			return nil, nil, err
		}
		named, err := d.expand("--canary", []string{text})
		if err != nil {
			return nil, nil, err
		}
		for _, n := range named {
			if _, meant := namesOf(nodes)[n.InstanceId]; !meant {
				return nil, nil, usagef("--canary %s: %s is none of the hosts that it shall run on", text, firstOf(n.Name, string(n.InstanceId)))
			}
			is[n.InstanceId] = true
		}
	} else {
		if n < 1 {
			return nil, nil, usagef("--canary %s: a number from 1 on, or names of hosts", text)
		}
		silent, err := lost(c.Context, api, namesOf(nodes), false)
		if err != nil {
			return nil, nil, err
		}
		byName := slices.SortedFunc(slices.Values(nodes), func(a, b fleet.NodeView) int { return naturalCompare(a.Name, b.Name) })
		for _, node := range byName {
			if _, away := silent[node.InstanceId]; !away && len(is) < n {
				is[node.InstanceId] = true
			}
		}
	}
	for _, n := range nodes {
		if is[n.InstanceId] {
			first = append(first, n)
		} else {
			rest = append(rest, n)
		}
	}
	return first, rest, nil
}

func foldViews(nodes []fleet.NodeView) string {
	var names []string
	for _, n := range nodes {
		names = append(names, firstOf(n.Name, string(n.InstanceId)))
	}
	return foldNames(names)
}
