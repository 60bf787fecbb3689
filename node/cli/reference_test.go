package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/lib/testcheck"
)

// TestHelpReference generates the list of commands in the manual (-update).
func TestHelpReference(t *testing.T) {
	common := []string{"help", "output", "timeout", "yes", "config", "data-dir", "credential", "context", "connect"}
	var page strings.Builder
	var list func(c *cli.Command, parent, indent string)
	list = func(c *cli.Command, parent, indent string) {
		if c.Hidden {
			return
		}
		var flags []string
		for _, f := range c.VisibleFlags() {
			if name := f.Names()[0]; !slices.Contains(common, name) {
				flags = append(flags, "--"+name)
			}
		}
		fmt.Fprintf(&page, "%s- `%s`: %s", indent, strings.TrimSpace(parent+c.Name+" "+c.ArgsUsage), c.Usage)
		if len(flags) > 0 {
			fmt.Fprintf(&page, " (`%s`)", strings.Join(flags, " "))
		}
		page.WriteString("\n")
		for _, sub := range c.Subcommands {
			list(sub, "", indent+"  ")
		}
	}
	commands := commandTree(newWorld(t).Env)
	slices.SortFunc(commands, func(a, b *cli.Command) int { return strings.Compare(a.Name, b.Name) })
	for _, c := range commands {
		list(c, "fleet ", "")
	}
	testcheck.Generated(t, "../../docs/reference/cli.md", "\n"+page.String())
}
