package remoterun

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
)

// PrintOutcomes prints one line for each host of a command whose result is a reason or a short text. It
// returns the exit status.
func PrintOutcomes(env *cmdenv.Env, c *cli.Context, results []fleet.InvocationEvent) error {
	slices.SortFunc(results, func(a, b fleet.InvocationEvent) int { return nodeset.Compare(a.Name, b.Name) })

	var exit error
	var names []string
	for _, result := range results {
		names = append(names, result.Name)
		if result.Status != fleet.Success.Details() {
			exit = cmdenv.ExitError(cmdenv.ExitSome)
		}
	}

	table := func(w io.Writer) {
		for _, result := range results {
			text := cmp.Or(result.Reason, strings.TrimSpace(result.Stdout.Text), result.Status)
			fmt.Fprintf(w, "%s  %s\n", display.EscapeCell(result.Name), display.EscapeCell(text))
		}
	}
	return cmp.Or(env.Print(c, cmdenv.Result{Value: results, Names: names, Table: table}), exit)
}
