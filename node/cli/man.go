package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
)

// This file generates roff manual pages from the help text: one for fleet and one per command,
// such as fleet-node-ls.1. They ship in the OS packages.
//
// In roff, a line that starts with a dot is a formatting request. The pages use these:
//
//	.TH        the title of the page
//	.SH        a section heading
//	.TP        a list item: the next line is its term, and the following text explains it
//	.B, .I     bold or italic text; within a line, \fI starts italics and \fR ends them
//	.BR        bold and then regular text, as in the reference "fleet(1)"
//	.nf, .fi   the start and end of text that keeps its line breaks

// manCommand returns the hidden "man" command, which is for packagers.
func manCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "man",
		Hidden:    true,
		ArgsUsage: "DIR",
		Usage:     "write the manual pages to a directory",
		Description: `Creates the directory if necessary and overwrites existing pages.

Example:
  fleet man /usr/share/man/man1

Exit codes: 0 success, 1 failure, 64 usage error`,
	}, cmdenv.OneArg, func(env *cmdenv.Env, c *cli.Context) error {
		dir := c.Args().First()
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return fleet.Errorf(fleet.Invalid, "cannot create the directory for the manual pages: %w", err)
		}

		pages := manPages(commandTree(env), env.Version)
		var failures []error
		for name, page := range pages {
			err := os.WriteFile(filepath.Join(dir, name), page, 0o644)
			failures = append(failures, err)
		}
		if err := errors.Join(failures...); err != nil {
			return err
		}

		fmt.Fprintf(env.Err, "%s in %s\n", display.Count(len(pages), "page"), dir)
		return nil
	})
}

// manPages returns all pages, keyed by file name.
func manPages(tree []*cli.Command, version string) map[string][]byte {
	pages := map[string][]byte{}
	var references []string
	for _, path := range visibleLeaves(tree, nil) {
		name := manPageName(path)
		pages[name+".1"] = manPage(path, version)
		references = append(references, ".BR "+escapeRoff(name)+" (1)")
	}

	pages["fleet.1"] = mainManPage(tree, references, version)
	return pages
}

// visibleLeaves returns the path, such as [node ls], of each visible command that has no
// subcommands. parents is the path that leads to tree.
func visibleLeaves(tree, parents []*cli.Command) (paths [][]*cli.Command) {
	for _, c := range tree {
		if c.Hidden {
			continue
		}
		path := append(slices.Clone(parents), c)
		if len(c.Subcommands) > 0 {
			paths = append(paths, visibleLeaves(c.Subcommands, path)...)
		} else {
			paths = append(paths, path)
		}
	}
	return paths
}

func manPageName(path []*cli.Command) string {
	return "fleet-" + strings.Join(cmdenv.Names(path), "-")
}

// mainManPage returns the page fleet(1), which ends with the references to all other pages.
func mainManPage(tree []*cli.Command, references []string, version string) []byte {
	var help bytes.Buffer
	writeProgramHelp(&help, tree)

	var b bytes.Buffer
	roffHead(&b, "fleet", version, "manage your hosts without a central server")
	fmt.Fprint(&b, ".SH SYNOPSIS\n.B fleet\n.I COMMAND\n[\\,\\fIARGUMENTS\\fR] [\\fIFLAGS\\fR]\n.SH DESCRIPTION\n.nf\n")
	fmt.Fprint(&b, roffLines(help.String()))
	fmt.Fprint(&b, ".fi\n.SH SEE ALSO\n")
	fmt.Fprintln(&b, strings.Join(references, ",\n"))
	return b.Bytes()
}

// manPage returns the page of the last command in path.
func manPage(path []*cli.Command, version string) []byte {
	l := &line{path: path}
	c := l.leaf()

	var b bytes.Buffer
	roffHead(&b, manPageName(path), version, c.Usage)
	arguments := strings.TrimSpace("[FLAGS] " + c.ArgsUsage)
	fmt.Fprintf(&b, ".SH SYNOPSIS\n.B %s\n%s\n", escapeRoff(l.name()), escapeRoff(arguments))
	if c.Description != "" {
		fmt.Fprintf(&b, ".SH DESCRIPTION\n.nf\n%s.fi\n", roffLines(strings.TrimSpace(c.Description)+"\n"))
	}

	if flags := c.VisibleFlags(); len(flags) > 0 {
		fmt.Fprint(&b, ".SH OPTIONS\n")
		for _, f := range flags {
			row := flagHelp(l.command(), f)
			syntax, explanation := strings.TrimSpace(row[0]), row[1]
			fmt.Fprintf(&b, ".TP\n.B %s\n%s\n", escapeRoff(syntax), escapeRoff(explanation))
		}
	}

	fmt.Fprint(&b, ".SH SEE ALSO\n.BR fleet (1)\n")
	return b.Bytes()
}

// roffHead writes a page header. It omits the date to keep builds reproducible.
func roffHead(b *bytes.Buffer, name, version, usage string) {
	fmt.Fprintf(b, ".TH %s 1 \"\" \"fleet %s\" \"fleet\"\n.SH NAME\n%s \\- %s\n",
		strings.ToUpper(escapeRoff(name)), escapeRoff(version), escapeRoff(name), escapeRoff(usage))
}

// escapeRoff escapes one line of text: backslashes, hyphens (which would render as typographic
// hyphens and break copy and paste), and a leading dot or apostrophe (which would start a roff
// request).
func escapeRoff(s string) string {
	s = strings.NewReplacer("\\", "\\e", "-", "\\-", "\n", " ").Replace(s)
	if strings.HasPrefix(s, ".") || strings.HasPrefix(s, "'") {
		s = "\\&" + s
	}
	return s
}

func roffLines(text string) string {
	var b strings.Builder
	for l := range strings.Lines(text) {
		b.WriteString(escapeRoff(strings.TrimSuffix(l, "\n")) + "\n")
	}
	return b.String()
}
