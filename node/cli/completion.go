package cli

import (
	_ "embed"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/spec/nodeset"
)

// The shell completion scripts call the hidden command __complete for candidates at the
// cursor. The type of a flag value or argument comes from its placeholder in the help: NODE,
// FILE, KEY=VALUE. Commands register other placeholders with cmdenv.Env.Offer.
//
// The first output line is the mode. Each further line is a value and its description,
// separated by a tab. Host names are untrusted input, so only valid names without shell
// metacharacters are offered (cmdenv/dynamic.go).

//go:embed completion/fleet.bash
var bashCompletion string

//go:embed completion/fleet.zsh
var zshCompletion string

//go:embed completion/fleet.fish
var fishCompletion string

func completionCommand(env *cmdenv.Env) *cli.Command {
	scripts := map[string]string{"bash": bashCompletion, "zsh": zshCompletion, "fish": fishCompletion}
	shells := []string{"bash", "zsh", "fish"}

	return env.Leaf(&cli.Command{
		Name:      "completion",
		Category:  cmdenv.CategoryMe,
		ArgsUsage: "bash|zsh|fish",
		Usage:     "print a shell completion script",
		Description: `Completes commands, flags, host names and labels. Names and labels come from the
local agent or, with a credential, from the fleet, if either responds quickly. With
roles, only what they let you read is offered.

Examples:
  source <(fleet completion bash)
  fleet completion bash > /usr/share/bash-completion/completions/fleet
  fleet completion zsh > "${fpath[1]}/_fleet"
  fleet completion fish > ~/.config/fish/completions/fleet.fish

Exit codes: 0 success, 64 usage error`,
	}, cmdenv.OneArg, func(env *cmdenv.Env, c *cli.Context) error {
		shell := c.Args().First()
		script, ok := scripts[shell]
		if !ok {
			err := cmdenv.Usagef("unsupported shell %.40q: expected one of %s", shell, strings.Join(shells, ", "))
			if s := nodeset.Nearest(shells, shell); s != "" {
				err = err.WithHint("did you mean fleet completion %s?", s)
			}
			return err
		}

		_, err := io.WriteString(env.Out, script)
		return err
	})
}
