package cli

import (
	_ "embed"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/spec/nodeset"
)

// Completion: the shells' scripts ask the hidden command __complete what may
// stand at the cursor. What a flag's value or an argument is, is read from the
// literal of the command, whose words the help shows as well: NODE, FILE,
// KEY=VALUE. A command with other values registers them with kit.Env.Offer.
//
// The first line of the answer is the mode, then a value and what it is,
// parted by a tab, on each line. Names of hosts are others' words: only those
// that pass the check of names, in letters that mean nothing to any shell, are
// offered (kit/dynamic.go).

//go:embed completion/fleet.bash
var bashCompletion string

//go:embed completion/fleet.zsh
var zshCompletion string

//go:embed completion/fleet.fish
var fishCompletion string

func (e *env) completionCommand() *cli.Command {
	scripts := map[string]string{"bash": bashCompletion, "zsh": zshCompletion, "fish": fishCompletion}
	shells := []string{"bash", "zsh", "fish"}
	return kit.Leaf(&cli.Command{
		Name: "completion", Category: kit.CategoryMe, ArgsUsage: "bash|zsh|fish", Usage: "print a shell completion script",
		Description: `Completes commands, flags, host names and labels. Names and labels come from the
local agent or, with a credential, from the fleet, if either responds quickly. With
roles, only what they let you read is offered.

Examples:
  source <(fleet completion bash)
  fleet completion bash > /usr/share/bash-completion/completions/fleet
  fleet completion zsh > "${fpath[1]}/_fleet"
  fleet completion fish > ~/.config/fish/completions/fleet.fish

Exit codes: 0 success, 64 usage error`,
	}, 1, 1, func(c *cli.Context) error {
		shell := c.Args().First()
		script, ok := scripts[shell]
		if !ok {
			err := kit.Usagef("unsupported shell %.40q: expected one of %s", shell, strings.Join(shells, ", "))
			if s := nodeset.Nearest(shells, shell); s != "" {
				err = err.WithHint("did you mean fleet completion %s?", s)
			}
			return err
		}
		_, err := io.WriteString(e.Out, script)
		return err
	})
}
