package eventcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/standing"
)

// CoverageCommand returns "fleet coverage".
func CoverageCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "coverage", Category: cmdenv.CategoryDaily, ArgsUsage: "[NAME]", Usage: "show which hosts standing work covers, and what has stopped",
		Description: `Standing work is whatever acts or grants access while nobody watches: windows,
associations, runbooks with triggers, grants, notifications, recording policies, backup
schedules, leases and more. For each, this shows how many hosts it covers, which hosts
match but are left out, and when it or its owner expires.

Examples:
  fleet coverage
  fleet coverage nightly -o json` + cmdenv.RequestExits,
		Flags: cmdenv.ReadFlags(),
	}, cmdenv.OptionalArg, cmdenv.Connected(coverage))
}

func coverage(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := standing.Coverage(c.Context, api, "", c.Args().First())
	if err != nil {
		return err
	}
	if len(all) == 0 && c.NArg() > 0 {
		return fleet.Errorf(fleet.NotFound, "no standing work that you can see is named %.140q", c.Args().First()).
			WithHint("list it with: fleet coverage")
	}

	t := display.NewTable("TYPE", "NAME", "OWNER", "HOSTS", "UNTIL", "LEFT OUT", "WHY")
	var warnings []fleet.Warning
	for _, w := range all {
		var hosts string
		if w.Hosts != nil {
			hosts = fmt.Sprint(*w.Hosts)
		}

		var leftOut []string
		reasons := []string{w.Stopped}
		for _, g := range w.LeftOut {
			leftOut = append(leftOut, g.Hosts)
			reasons = append(reasons, g.Reason)
		}
		if len(w.Frozen) > 0 {
			reasons = append(reasons, "it skips its runs "+w.Frozen[0])
		}

		why := display.JoinNonEmpty("; ", slices.Compact(reasons)...)
		t.Add(w.Type, w.Name, string(w.Owner), hosts, display.Date(w.Until), strings.Join(leftOut, "; "), why)
		warnings = append(warnings, w.Warnings...)
	}

	defer env.WarningLines(warnings) // below the result
	names := operator.Map(all, func(w fleet.Coverage) string { return w.Name })
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeCoverageResult{Coverage: all}, Names: names, Table: t.Write})
}
