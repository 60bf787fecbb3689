package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/operator"
)

// writeHelp writes the top-level help, or that of a command group or command.
func (e *env) writeHelp(tree, path []*cli.Command) {
	switch {
	case len(path) == 0:
		programHelp(e.Out, tree)
	case len(path[len(path)-1].Subcommands) > 0:
		nounHelp(e.Out, path)
	default:
		commandHelp(e.Out, path)
	}
}

func programHelp(w io.Writer, tree []*cli.Command) {
	fmt.Fprint(w, "fleet: manage your hosts without a central server or a cloud account\n\n"+
		"Usage: fleet COMMAND [ARGUMENTS] [FLAGS]\n")
	for _, category := range []string{kit.CategoryDaily, kit.CategoryHost, kit.CategoryMe, kit.CategoryNouns} {
		fmt.Fprintf(w, "\n%s\n", category)
		var rows [][2]string
		for _, c := range tree {
			if c.Category != category || c.Hidden {
				continue
			}
			usage := c.Usage
			if len(c.Subcommands) > 0 {
				usage += ": " + strings.Join(kit.Names(c.Subcommands), ", ")
			}
			rows = append(rows, [2]string{c.Name, usage})
		}
		writePairs(w, rows)
	}
	fmt.Fprint(w, "\nRun \"fleet COMMAND --help\" for details.\n")
}

func nounHelp(w io.Writer, path []*cli.Command) {
	c, name := path[len(path)-1], (&line{path: path}).name()
	fmt.Fprintf(w, "%s: %s\n\nUsage: %s COMMAND\n\n", name, c.Usage, name)
	var rows [][2]string
	for _, sub := range c.Subcommands {
		rows = append(rows, [2]string{strings.TrimSpace(sub.Name + " " + sub.ArgsUsage), sub.Usage})
	}
	writePairs(w, rows)
	fmt.Fprintf(w, "\nRun \"%s COMMAND --help\" for details.\n", name)
}

func commandHelp(w io.Writer, path []*cli.Command) {
	c := path[len(path)-1]
	name := (&line{path: path}).name()
	fmt.Fprintf(w, "%s: %s\n\nUsage: %s\n", name, c.Usage, strings.TrimSpace(name+" [FLAGS] "+c.ArgsUsage))
	if len(c.Aliases) > 0 {
		fmt.Fprintf(w, "Aliases: %s\n", strings.Join(c.Aliases, ", "))
	}
	if c.Description != "" {
		fmt.Fprintf(w, "\n%s\n", strings.TrimSpace(c.Description))
	}
	rows := operator.Map(c.VisibleFlags(), kit.FlagRow)
	if len(rows) > 0 {
		fmt.Fprint(w, "\nFlags:\n")
		writePairs(w, rows)
	}
}

func writePairs(w io.Writer, rows [][2]string) {
	width := 0
	for _, r := range rows {
		width = max(width, len(r[0]))
	}
	for _, r := range rows {
		fmt.Fprintf(w, "  %-*s  %s\n", width, r[0], r[1])
	}
}
