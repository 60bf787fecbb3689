package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator"
)

// helpWidth is the column at which lists of commands and flags wrap.
const helpWidth = 80

const programIntro = `fleet: manage your hosts without a central server or a cloud account

Usage: fleet COMMAND [ARGUMENTS] [FLAGS]
`

// firstCommands are those that a newcomer needs. They must fit one screen.
var firstCommands = []struct {
	title string
	names []string
}{
	{"Get started:", []string{"enroll", "init", "join", "login", "status"}},
	{"Work with hosts:", []string{"node", "run", "shell", "cp", "patch", "console"}},
}

// writeHelp writes the top-level help, or that of a command group or command.
func writeHelp(env *cmdenv.Env, tree []*cli.Command, l *line) {
	var text strings.Builder
	switch {
	case l.helpAll:
		writeProgramHelp(&text, tree)
	case len(l.path) == 0:
		writeShortHelp(&text, tree)
	case len(l.leaf().Subcommands) > 0:
		writeGroupHelp(&text, l)
	case env.OutTTY && l.helpFlag && hasLongHelp(l):
		writeBriefHelp(&text, l)
	default:
		writeCommandHelp(&text, l)
	}
	fmt.Fprint(env.Out, env.Reflow(text.String()))
}

// longHelpLines is the length from which a command's help no longer fits a large terminal.
const longHelpLines = 70

func hasLongHelp(l *line) bool {
	var text strings.Builder
	writeCommandHelp(&text, l)
	return strings.Count(text.String(), "\n") >= longHelpLines
}

// writeBriefHelp writes a command's examples, and only the names of its flags.
func writeBriefHelp(w io.Writer, l *line) {
	c := l.leaf()
	text := splitDescription(c.Description)
	firstParagraph, _, _ := strings.Cut(text.details, "\n\n")

	fmt.Fprintf(w, "%s: %s\n", l.name(), c.Usage)
	writeParagraph(w, text.examples)
	writeParagraph(w, strings.TrimSpace("Usage: "+l.name()+" [FLAGS] "+c.ArgsUsage))
	writeParagraph(w, strings.Join(wrapWords(firstParagraph, helpWidth), "\n"))

	var rows [][2]string
	for _, group := range groupFlags(c) {
		names := operator.Map(group.flags, func(flag cli.Flag) string { return "--" + flag.Names()[0] })
		rows = append(rows, [2]string{group.title + ":", strings.Join(names, " ")})
	}
	fmt.Fprintln(w)
	writePairs(w, rows)
	writeParagraph(w, "For the details of each flag, run: fleet help "+l.command())
}

func writeShortHelp(w io.Writer, tree []*cli.Command) {
	fmt.Fprint(w, programIntro)
	for _, group := range firstCommands {
		fmt.Fprintf(w, "\n%s\n", group.title)
		for _, name := range group.names {
			fmt.Fprintf(w, "  %-7s  %s\n", name, cmdenv.Find(tree, name).Usage)
		}
	}

	fmt.Fprint(w, `
To try fleet on this machine, run "fleet dev".
Run "fleet help all" for all commands, and "fleet COMMAND --help" for examples.
`)
}

// writeProgramHelp lists all commands.
func writeProgramHelp(w io.Writer, tree []*cli.Command) {
	fmt.Fprint(w, programIntro)
	for _, category := range []string{cmdenv.CategoryDaily, cmdenv.CategoryHost, cmdenv.CategoryMe, cmdenv.CategoryNouns} {
		var rows [][2]string
		for _, c := range tree {
			if c.Category != category || c.Hidden {
				continue
			}
			usage := c.Usage
			if len(c.Subcommands) > 0 {
				usage += ": " + strings.Join(cmdenv.Names(c.Subcommands), ", ")
			}
			rows = append(rows, [2]string{c.Name, usage})
		}

		fmt.Fprintf(w, "\n%s\n", category)
		writePairs(w, rows)
	}
	fmt.Fprint(w, "\nRun \"fleet COMMAND --help\" for details.\n")
}

func writeGroupHelp(w io.Writer, l *line) {
	noun := l.leaf()
	fmt.Fprintf(w, "%s: %s\n", l.name(), noun.Usage)

	const maxExamples = 3
	examples := firstExamples(l.name(), noun)
	fmt.Fprintf(w, "\nExamples:\n%s\n", strings.Join(examples[:min(len(examples), maxExamples)], "\n"))

	fmt.Fprintf(w, "\nUsage: %s COMMAND\n\n", l.name())
	var rows [][2]string
	for _, sub := range noun.Subcommands {
		rows = append(rows, [2]string{strings.TrimSpace(sub.Name + " " + sub.ArgsUsage), sub.Usage})
	}
	writePairs(w, rows)
	fmt.Fprintf(w, "\nRun \"%s COMMAND --help\" for details.\n", l.name())
}

// firstExamples returns the first one-line example of the named command, or of each command below it.
func firstExamples(name string, c *cli.Command) (examples []string) {
	for example := range strings.SplitSeq(splitDescription(c.Description).examples, "\n") {
		if strings.HasPrefix(example, "  "+name) && !strings.HasSuffix(example, `\`) {
			return []string{example}
		}
	}

	for _, sub := range c.Subcommands {
		examples = append(examples, firstExamples(name+" "+sub.Name, sub)...)
	}
	return examples
}

func writeCommandHelp(w io.Writer, l *line) {
	c := l.leaf()
	text := splitDescription(c.Description)

	fmt.Fprintf(w, "%s: %s\n", l.name(), c.Usage)
	writeParagraph(w, text.examples)

	writeParagraph(w, strings.TrimSpace("Usage: "+l.name()+" [FLAGS] "+c.ArgsUsage))
	if len(c.Aliases) > 0 {
		fmt.Fprintf(w, "Aliases: %s\n", strings.Join(c.Aliases, ", "))
	}
	writeParagraph(w, text.details)

	for _, group := range groupFlags(c) {
		var rows [][2]string
		for _, flag := range group.flags {
			rows = append(rows, flagHelp(l.command(), flag))
		}
		writeParagraph(w, group.title+":")
		writePairs(w, rows)
	}
	writeParagraph(w, text.exitCodes)
}

// flagHelp returns the syntax and the explanation of a command's flag.
func flagHelp(command string, flag cli.Flag) [2]string {
	row := cmdenv.FlagRow(flag)
	if emptyClears[command+" --"+flag.Names()[0]] {
		row[1] += `; "" clears it`
	}
	return row
}

// A description is a command's Description, divided into the parts that help places separately.
type description struct{ examples, details, exitCodes string }

func splitDescription(text string) (d description) {
	for paragraph := range strings.SplitSeq(strings.Trim(text, "\n"), "\n\n") {
		part := &d.details
		switch heading, _, _ := strings.Cut(paragraph, ":"); heading {
		case "Example", "Examples":
			part = &d.examples
		case "Exit codes":
			part = &d.exitCodes
		}
		*part = display.JoinNonEmpty("\n\n", *part, paragraph)
	}
	return d
}

func writeParagraph(w io.Writer, text string) {
	if text != "" {
		fmt.Fprintf(w, "\n%s\n", text)
	}
}

// writePairs writes terms and their explanations in two columns.
func writePairs(w io.Writer, rows [][2]string) {
	const maxTermWidth = 32 // a longer term gets its own line
	width := 0
	for _, row := range rows {
		if len(row[0]) <= maxTermWidth {
			width = max(width, len(row[0]))
		}
	}

	const margins = 4
	for _, row := range rows {
		term := row[0]
		if len(term) > width {
			fmt.Fprintf(w, "  %s\n", term)
			term = ""
		}
		for _, text := range wrapWords(row[1], helpWidth-width-margins) {
			fmt.Fprintf(w, "  %-*s  %s\n", width, term, text)
			term = ""
		}
	}
}

// wrapWords breaks text into lines of at most width columns. It never breaks a word.
func wrapWords(text string, width int) (lines []string) {
	current := ""
	for word := range strings.FieldsSeq(text) {
		if current != "" && display.TextWidth(current+" "+word) > width {
			lines = append(lines, current)
			current = ""
		}
		current = display.JoinNonEmpty(" ", current, word)
	}
	return append(lines, current)
}
