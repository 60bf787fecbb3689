package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/operator/providers"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// noun is a type of definitions on the command line. What is the same for all of
// them is made here; a noun adds how it is put, and verbs of its own.
type noun struct {
	typ         string // as in the table of types
	name        string
	example     string // a name in examples
	showAliases []string
	paths       bool // names are paths, and ls takes one

	columns []string // of ls, after name, version and labels
	cells   func(v *fleet.DefinitionView) []string
	show    func(w io.Writer, v *fleet.DefinitionView) // after the properties that all have

	builtInNames func() []string // nil if the type has no built-ins
	builtIn      func(name string) (*fleet.DefinitionView, error)

	// ls may have flags of its own that leave some out.
	lsFlags []cli.Flag
	only    func(c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error)
}

// definitionVerbs are the commands that every noun has.
func (e *env) definitionVerbs(n *noun) []*cli.Command {
	help := func(text string) string {
		return strings.NewReplacer("NOUN", n.name, "EXAMPLE", n.example).Replace(text) + requestExits
	}
	ls, most := &cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list " + n.name + "s",
		Description: help("Examples:\n  fleet NOUN ls\n  fleet NOUN ls -o name"), Flags: append(readFlags(), n.lsFlags...),
	}, 0
	if n.paths {
		ls.ArgsUsage, most = "[PATH]", 1
	}
	ofNoun := func(verb func(*cli.Context, *client.Client, *noun) error) cli.ActionFunc {
		return e.connected(func(c *cli.Context, api *client.Client) error { return verb(c, api, n) })
	}
	if n.builtIn != nil {
		ls.Description = help("Examples:\n  fleet NOUN ls\n  fleet NOUN ls -o name\n  fleet NOUN ls --built-in")
		ls.Flags = append(ls.Flags, &cli.BoolFlag{Name: "built-in", Usage: "list the built-in " + n.name + "s instead of the stored ones"})
	}
	return []*cli.Command{
		leaf(ls, 0, most, func(c *cli.Context) error {
			if c.Bool("built-in") {
				return e.builtInLs(c, n)
			}
			return ofNoun(e.definitionLs)(c)
		}),
		leaf(&cli.Command{
			Name: "show", Aliases: n.showAliases, ArgsUsage: "NAME[:VERSION]", Usage: "show one version of a " + n.name,
			Description: help(`Shows the given VERSION, which is a number or a label. Without one, shows the version
labeled "default", or else the newest.

Examples:
  fleet NOUN show EXAMPLE
  fleet NOUN show EXAMPLE:2 --content > old`),
			Flags: append(readFlags(), &cli.BoolFlag{Name: "content", Usage: "print only the content, byte for byte"}),
		}, 1, 1, func(c *cli.Context) error { return e.definitionShow(c, n) }),
		leaf(&cli.Command{
			Name: "versions", Aliases: []string{"history"}, ArgsUsage: "NAME", Usage: "list the versions of a " + n.name + " and their authors",
			Description: help("Lists the stored versions: the newest 100, and any that have a label.\n\nExample:\n  fleet NOUN versions EXAMPLE"), Flags: readFlags(),
		}, 1, 1, ofNoun(e.definitionVersions)),
		leaf(&cli.Command{
			Name: "diff", ArgsUsage: "NAME [VERSION [VERSION]]", Usage: "compare two versions of a " + n.name,
			Description: help(`Compares the newest version with the previous one, or with VERSION. With two
VERSIONs, compares those. A VERSION is a number or a label.

Examples:
  fleet NOUN diff EXAMPLE
  fleet NOUN diff EXAMPLE prod`), Flags: readFlags(),
		}, 1, 3, ofNoun(e.definitionDiff)),
		leaf(&cli.Command{
			Name: "label", ArgsUsage: "NAME[:VERSION] LABEL...", Usage: "label a version of a " + n.name,
			Description: help(`Adds labels to VERSION, or to the newest version. A label that is already on another
version is moved. The version labeled "default" is used when no version is specified.

Examples:
  fleet NOUN label EXAMPLE:3 default
  fleet NOUN label EXAMPLE prod
  fleet NOUN label EXAMPLE prod --remove`),
			Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "remove", Usage: "remove the labels"}}, clientFlags(), timeoutFlag()),
		}, 2, -1, e.connected(func(c *cli.Context, api *client.Client) error {
			changed, err := definitions.Label(c.Context, api, n.typ, c.Args().First(), c.Args().Tail(), c.Bool("remove"))
			if name, _ := fleet.CutSelector(c.Args().First()); changed && err == nil && n.typ == folder.Document {
				e.noteStaleRoles(c, api, []string{name}, nil)
			}
			return e.ifUnchanged(changed, err)
		})),
		leaf(&cli.Command{
			Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete " + n.name + "s and all their versions",
			Description: help("Example:\n  fleet NOUN rm EXAMPLE"), Flags: flags(clientFlags(), timeoutFlag()),
		}, 1, -1, ofNoun(e.definitionRm)),
	}
}

func (e *env) definitionLs(c *cli.Context, api *client.Client, n *noun) error {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: n.typ, Path: c.Args().First(), Contents: n.cells != nil && c.String("output") == formTable})
	if err != nil {
		return err
	}
	if n.only != nil {
		if all.Definitions, err = n.only(c, api, all.Definitions); err != nil {
			return err
		}
	}
	return e.printDefinitions(c, n, all)
}

// builtInLs lists the built-ins of this binary. It needs no connection.
func (e *env) builtInLs(c *cli.Context, n *noun) error {
	var all fleet.DescribeDefinitionsResult
	for _, name := range n.builtInNames() {
		v, err := n.builtIn(name)
		if err != nil {
			return err
		}
		all.Definitions = append(all.Definitions, *v)
	}
	return e.printDefinitions(c, n, &all)
}

func (e *env) printDefinitions(c *cli.Context, n *noun, all *fleet.DescribeDefinitionsResult) error {
	return e.print(c, result{value: all, names: definitions.Names(all.Definitions), table: func(w io.Writer) {
		t := newTable(slices.Concat([]string{"NAME", "VERSION", "LABELS"}, n.columns, []string{"CHANGED", "BY"})...)
		for i := range all.Definitions {
			v := &all.Definitions[i]
			row := []string{v.Name, versionText(v), strings.Join(v.Labels, " ")}
			if n.cells != nil {
				row = append(row, n.cells(v)...)
			}
			t.add(append(row, date(v.Modified), string(v.Operator))...)
		}
		t.write(w)
	}})
}

// versionText is the version that counts, and the newest where that is another.
func versionText(v *fleet.DefinitionView) string {
	if v.Version == v.Newest {
		return fmt.Sprint(v.Version)
	}
	return fmt.Sprintf("%d of %d", v.Version, v.Newest)
}

func (e *env) definitionShow(c *cli.Context, n *noun) (err error) {
	var v *fleet.DefinitionView
	if name := c.Args().First(); n.builtIn != nil && definition.BuiltIn(name) {
		v, err = n.builtIn(name)
	} else {
		err = e.connected(func(c *cli.Context, api *client.Client) (err error) {
			v, err = definitions.Find(c.Context, api, n.typ, name)
			return err
		})(c)
	}
	if err != nil {
		return err
	}
	if c.Bool("content") {
		_, err := e.out.Write(v.Bytes())
		return err
	}
	return e.print(c, result{value: v, names: []string{v.Name}, table: func(w io.Writer) {
		properties(w, "name", v.Name, "version", versionText(v), "labels", strings.Join(v.Labels, " "), "changed", date(v.Modified),
			"by", string(v.Operator), "sha256", v.SHA256)
		for _, k := range slices.Sorted(maps.Keys(v.Attributes)) {
			properties(w, k, v.Attributes[k])
		}
		n.show(w, v)
	}})
}

func (e *env) definitionVersions(c *cli.Context, api *client.Client, n *noun) error {
	all, err := definitions.Versions(c.Context, api, n.typ, c.Args().First())
	if err != nil {
		return err
	}
	slices.Reverse(all)
	names := operator.Map(all, func(v fleet.DefinitionView) string { return fmt.Sprintf("%s:%d", v.Name, v.Version) })
	return e.print(c, result{value: fleet.DescribeDefinitionsResult{Definitions: all}, names: names, table: func(w io.Writer) {
		t := newTable(slices.Concat([]string{"VERSION", "LABELS"}, n.columns, []string{"CHANGED", "BY", "SHA256"})...)
		for i := range all {
			v := &all[i]
			row := []string{fmt.Sprint(v.Version), strings.Join(v.Labels, " ")}
			switch {
			case v.Removed:
				row = append(row, slices.Repeat([]string{"removed"}, len(n.columns))...)
			case n.cells != nil:
				row = append(row, n.cells(v)...)
			}
			t.add(append(row, date(v.Modified), string(v.Operator), v.SHA256[:min(12, len(v.SHA256))])...)
		}
		t.write(w)
	}})
}

func (e *env) definitionDiff(c *cli.Context, api *client.Client, n *noun) error {
	from, to, err := definitions.Pair(c.Context, api, n.typ, c.Args().First(), c.Args().Tail())
	if err != nil {
		return err
	}
	a, b := definitions.DiffTexts(from), definitions.DiffTexts(to)
	lines := slices.Concat(unifiedDiff(a[0], b[0]), unifiedDiff(a[1], b[1]))
	return e.print(c, result{value: map[string]any{"From": from, "To": to}, names: lines, table: func(w io.Writer) {
		if len(lines) == 0 {
			fmt.Fprintf(e.err, "versions %d and %d are identical\n", from.Version, to.Version)
			return
		}
		fmt.Fprintf(w, "--- %s:%d\n+++ %s:%d\n", from.Name, from.Version, to.Name, to.Version)
		for _, line := range lines {
			fmt.Fprintln(w, escape(strings.TrimSuffix(line, "\n")))
		}
	}})
}

func (e *env) definitionRm(c *cli.Context, api *client.Client, n *noun) error {
	if slices.Contains([]string{definition.Parameter, "Document", "Baseline"}, n.typ) {
		defer e.warnOfStopped(c, api, associations.Problems)()
	}
	if n.typ == definition.Parameter {
		defer e.warnOfStopped(c, api, notifications.Problems)()
		defer e.warnOfStopped(c, api, providers.Problems)()
	}
	gone, err := definitions.Remove(c.Context, api, n.typ, c.Args().Slice())
	for _, note := range gone {
		_ = e.removedBefore(note) // it is said
	}
	if err == nil && (n.typ == folder.Document || n.typ == fleet.RunbookType) {
		e.warningLines(runbooks.Dependents(c.Context, api, n.typ, c.Args().Slice()))
	}
	return err
}

// putFiles puts the files that are named as definitions of one type. check says what is
// wrong with one, or else what it is, in a line.
func (e *env) putFiles(c *cli.Context, n *noun, checkName func(string) error, check func(path string, content []byte) (string, error)) error {
	if c.IsSet("name") && c.NArg() > 1 {
		return usagef("--name requires a single file, got %d", c.NArg())
	}
	var items []client.Change
	summaries := map[string]string{}
	for _, path := range c.Args().Slice() {
		name, content, err := e.readDocument(path)
		if err != nil {
			return err
		}
		if name = firstOf(c.String("name"), name); name == "" {
			return usagef("--name is required to read a %s from stdin", n.name).WithHint("fleet %s put --name NAME -", n.name)
		}
		if err := checkName(name); err != nil {
			return err
		}
		if _, twice := summaries[name]; twice {
			return usagef("two files define the %s %s", n.name, name)
		}
		if summaries[name], err = check(path, content); err != nil {
			return err
		}
		items = append(items, definitions.NewVersion(name, content, nil))
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		done, err := definitions.Put(c.Context, api, n.typ, items, nil)
		if err != nil {
			return err
		}
		e.warnOfPinnedPuts(c, api, n.typ, done)
		if n.typ == folder.Document {
			defer e.noteStaleRoles(c, api, definitions.ChangedNames(items), nil)
		}
		return e.printPut(c, done, func(name string) string { return summaries[name] })
	})(c)
}

// ifUnchanged reports that a successful request had nothing to change.
func (e *env) ifUnchanged(changed bool, err error) error {
	if err == nil && !changed {
		fmt.Fprintln(e.err, "nothing to do: no change is needed")
	}
	return err
}

func (e *env) warnOfPinnedPuts(c *cli.Context, api *client.Client, typ string, done []definitions.PutResult) {
	e.warningLines(definitions.PinWarnings(c.Context, api, typ, done))
}
