package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/operator"
)

// Categories of the program's help.
const (
	categoryDaily = "Common commands:"
	categoryHost  = "Setup and maintenance:"
	categoryMe    = "Client configuration:"
	categoryNouns = "Management commands:"
)

// requestExits ends the description of a command that only makes requests.
const requestExits = `

Exit codes: 0 success, 1 request failed, 3 no quorum, 4 permission denied,
64 usage error`

// writeHelp writes the help of the whole program, of a noun or of a command.
func (e *env) writeHelp(tree, path []*cli.Command) {
	switch {
	case len(path) == 0:
		programHelp(e.out, tree)
	case len(path[len(path)-1].Subcommands) > 0:
		nounHelp(e.out, path)
	default:
		commandHelp(e.out, path)
	}
}

func programHelp(w io.Writer, tree []*cli.Command) {
	fmt.Fprint(w, "fleet: manage your hosts without a central server or a cloud account\n\n"+
		"Usage: fleet COMMAND [ARGUMENTS] [FLAGS]\n")
	for _, category := range []string{categoryDaily, categoryHost, categoryMe, categoryNouns} {
		fmt.Fprintf(w, "\n%s\n", category)
		var rows [][2]string
		for _, c := range tree {
			if c.Category != category || c.Hidden {
				continue
			}
			usage := c.Usage
			if len(c.Subcommands) > 0 {
				usage += ": " + strings.Join(names(c.Subcommands), ", ")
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
	rows := operator.Map(c.VisibleFlags(), flagRow)
	if len(rows) > 0 {
		fmt.Fprint(w, "\nFlags:\n")
		writePairs(w, rows)
	}
}

// flagRow is a flag and its usage; the word of the usage that stands in back
// quotes is the name of its value.
func flagRow(f cli.Flag) [2]string {
	var usage string
	if doc, ok := f.(cli.DocGenerationFlag); ok {
		usage = doc.GetUsage()
	}
	value := ""
	if _, isBool := f.(*cli.BoolFlag); !isBool {
		value = " " + firstOf(valueName(usage), "VALUE")
	}
	long := f.Names()[0]
	text := "    --" + long + value
	for _, n := range f.Names()[1:] {
		if len(n) == 1 {
			text = "-" + n + ", --" + long + value
		}
	}
	return [2]string{text, strings.ReplaceAll(usage, "`", "")}
}

// valueName is the word of a flag's usage that stands in back quotes.
func valueName(usage string) string {
	_, rest, _ := strings.Cut(usage, "`")
	name, _, ok := strings.Cut(rest, "`")
	if !ok {
		return ""
	}
	return name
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

// flags joins lists of flags.
func flags(lists ...[]cli.Flag) []cli.Flag { return slices.Concat(lists...) }
