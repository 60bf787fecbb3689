package agentcmd

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/setup"
	"fleet/node/system/config"
)

// ConfigCommand returns "fleet config".
func ConfigCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "config", Category: cmdenv.CategoryHost, Usage: "inspect this host's configuration",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get", "ls", "list"}, Usage: "show every setting and its source",
				Description: `Show every setting. The order of precedence is flag, environment variable, file,
default. The flags are those of "fleet agent". All invalid values are reported
together, with exit code 1.

A running agent keeps the values it started with. Differences are reported on stderr;
with -o json, Running has all of the agent's values.

Examples:
  fleet config show
  fleet config show --config ./fleet.yaml -o json

Exit codes: 0 success, 1 invalid value or unreadable file, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), hostconfig.Flags()),
			}, cmdenv.NoArgs, cmdenv.WithFormatCheck(configShow)),
		},
	}
}

// configResult is what config show prints as JSON.
type configResult struct {
	File     string         `json:"File"` // the file that was read, or ""
	Values   []config.Value `json:"Values"`
	Problems []string       `json:"Problems"`

	// Running has the values of the running agent, or is null if they are unknown.
	Running map[string]string `json:"Running"`
}

func configShow(env *cmdenv.Env, c *cli.Context) error {
	sources, err := hostconfig.Sources(env, c)
	if err != nil {
		return err
	}
	env.Sent = true // errors in the file are not usage errors
	cfg, err := config.Read(sources)
	if err != nil {
		return err
	}

	r := configResult{File: cfg.File(), Values: cfg.Values(), Problems: cfg.Problems()}
	var warnings []fleet.Warning
	r.Running, warnings = setup.CompareWithAgent(c.Context, cfg)

	keys := operator.Map(r.Values, func(v config.Value) string { return v.Key })
	err = env.Print(c, cmdenv.Result{Value: r, Names: keys, Table: func(w io.Writer) {
		t := display.NewTable("KEY", "VALUE", "FROM", "FLAG", "VARIABLE")
		for _, v := range r.Values {
			from := v.Source
			if v.Line > 0 {
				from = fmt.Sprintf("%s:%d", v.Source, v.Line)
			}
			t.Add(v.Key, v.Value, from, v.Flag, v.Env)
		}
		t.Write(w)
		if r.File == "" {
			fmt.Fprintf(env.Err, "configuration file %s not found\n", display.EscapeCell(sources.File))
		}
	}})
	if err != nil {
		return err
	}

	env.WarningLines(warnings)
	if err := cfg.Validate(); err != nil {
		return fleet.Errorf(fleet.KindOf(err), "%w", err).
			WithHint("correct the values listed; the agent does not start with an invalid configuration")
	}
	return nil
}
