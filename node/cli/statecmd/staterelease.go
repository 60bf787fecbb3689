package statecmd

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

// stateRelease implements "fleet state run --release".
func stateRelease(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	command, err := run.ReleaseDrain(c.Args().First())
	if err != nil {
		return err
	}
	results, err := command.Run(c.Context, api, targets.Selector{Sets: []string{opt.Release.Get(c)}})
	if err != nil {
		return err
	}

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
			fmt.Fprintf(w, "%s  %s\n", display.EscapeCell(result.Name), display.EscapeCell(cmdenv.FirstOf(result.Reason, result.Status)))
		}
	}
	return cmp.Or(env.Print(c, cmdenv.Result{Value: results, Names: names, Table: table}), exit)
}
