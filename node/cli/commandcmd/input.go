package commandcmd

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

func inputCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "input",
		ArgsUsage: "COMMAND [VARIABLE]",
		Usage:     "show the sealed input of a command",
		Description: `Prints the stdin that a command was sent with, or the value of one of its sealed
variables. This requires GetSecrets without limits, and is recorded in the audit trail.

` + commandArgHelp + `

Examples:
  fleet command input 6d5f > input.sql
  fleet command input last DB_PASSWORD` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.ArgsBetween(1, 2), commandInput)
}

func commandInput(env *cmdenv.Env, c *cli.Context) error {
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}
	api, id, end, err := resolveCommand(env, c)
	if err != nil {
		return err
	}
	defer end()

	input, err := run.OpenInput(c.Context, api, id)
	if err != nil {
		return err
	}

	variable := c.Args().Get(1)
	value, found := input[cmp.Or(variable, fleet.StdinName)]
	if !found {
		return errNoSuchInput(id, variable, input)
	}

	if env.OutTTY {
		_, err = io.WriteString(env.Out, display.Escape(strings.TrimSuffix(string(value), "\n"))+"\n")
		return err
	}
	if err := env.MakeOutputPrivate(); err != nil {
		return err
	}
	_, err = env.Out.Write(value)
	return err
}

func errNoSuchInput(id fleet.CommandID, variable string, input map[string][]byte) error {
	err := fleet.Errorf(fleet.NotFound, "command %s has no stdin", id)
	if variable != "" {
		err = fleet.Errorf(fleet.NotFound, "command %s has no sealed variable %.64q", id, variable)
	}

	delete(input, fleet.StdinName)
	if len(input) == 0 {
		return err
	}
	return err.WithHint("its sealed variables are %s", strings.Join(slices.Sorted(maps.Keys(input)), ", "))
}
