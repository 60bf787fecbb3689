package defverbs

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/textdiff"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// A definition is a named object that the fleet stores with its history, such as a document or a
// parameter. Each change adds a numbered version, and a label is a movable name for one version.
// The newest version is in use, unless the label "default" pins the definition to another one.

// Noun describes a definition type for commands of the form "fleet NOUN VERB". This package builds
// the verbs common to all types; each type adds "put" and its own subcommands.
type Noun struct {
	Type        string // a name from definition.Types
	Name        string // the NOUN on the command line
	Example     string // name used in help examples
	ShowAliases []string
	Paths       bool // names are hierarchical paths, and "ls" accepts a path argument

	Columns []string                                   // extra columns of ls, after name, version and labels
	Cells   func(v *fleet.DefinitionView) []string     // returns a value for each of Columns
	Show    func(w io.Writer, v *fleet.DefinitionView) // prints details after the common properties

	// Built-in definitions are part of this binary, and are not stored in the fleet.
	BuiltInNames func() []string // nil if the type has no built-ins
	BuiltIn      func(name string) (*fleet.DefinitionView, error)

	// LsFlags are extra filter flags for ls, which Only applies.
	LsFlags []cli.Flag
	Only    func(env *cmdenv.Env, c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error)
}

// DefinitionVerbs returns the subcommands that all definition types share.
func DefinitionVerbs(env *cmdenv.Env, n *Noun) []*cli.Command {
	help := func(text string) string {
		return strings.NewReplacer("NOUN", n.Name, "EXAMPLE", n.Example).Replace(text) + cmdenv.RequestExits
	}

	// ofNoun turns a verb into an action that connects to the fleet and applies the verb to n.
	ofNoun := func(verb func(*cmdenv.Env, *cli.Context, *client.Client, *Noun) error) cmdenv.Action {
		return cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error { return verb(env, c, api, n) })
	}

	ls := &cli.Command{
		Name:        "ls",
		Aliases:     []string{"list"},
		Usage:       "list " + n.Name + "s",
		Description: help("Examples:\n  fleet NOUN ls\n  fleet NOUN ls -o name"),
		Flags:       append(cmdenv.ReadFlags(), n.LsFlags...),
	}
	maxLsArgs := 0
	if n.Paths {
		ls.ArgsUsage = "[PATH]"
		maxLsArgs = 1
	}
	if n.BuiltIn != nil {
		ls.Description = help("Examples:\n  fleet NOUN ls\n  fleet NOUN ls -o name\n  fleet NOUN ls --built-in")
		ls.Flags = append(ls.Flags, Opt.BuiltIn.Define("list the built-in "+n.Name+"s instead of the stored ones"))
	}

	return []*cli.Command{
		env.Leaf(ls, cmdenv.ArgsBetween(0, maxLsArgs), func(env *cmdenv.Env, c *cli.Context) error {
			if Opt.BuiltIn.Get(c) {
				return builtInLs(env, c, n)
			}
			return ofNoun(definitionLs)(env, c)
		}),
		env.Leaf(&cli.Command{
			Name:      "show",
			Aliases:   n.ShowAliases,
			ArgsUsage: "NAME[:VERSION]",
			Usage:     "show one version of a " + n.Name,
			Description: help(`Shows the given VERSION, which is a number or a label. Without one, shows the version
labeled "default", or else the newest.

Examples:
  fleet NOUN show EXAMPLE
  fleet NOUN show EXAMPLE:2 --content > old`),
			Flags: append(cmdenv.ReadFlags(), Opt.Content.Define("print only the content, byte for byte")),
		}, cmdenv.OneArg, func(env *cmdenv.Env, c *cli.Context) error { return definitionShow(env, c, n) }),
		env.Leaf(&cli.Command{
			Name:        "versions",
			Aliases:     []string{"history"},
			ArgsUsage:   "NAME",
			Usage:       "list the versions of a " + n.Name + " and their authors",
			Description: help("Lists the stored versions: the newest 100, and any that have a label.\n\nExample:\n  fleet NOUN versions EXAMPLE"),
			Flags:       cmdenv.ReadFlags(),
		}, cmdenv.OneArg, ofNoun(definitionVersions)),
		env.Leaf(&cli.Command{
			Name:      "diff",
			ArgsUsage: "NAME [VERSION [VERSION]]",
			Usage:     "compare two versions of a " + n.Name,
			Description: help(`Compares the newest version with the previous one, or with VERSION. With two
VERSIONs, compares those. A VERSION is a number or a label.

Examples:
  fleet NOUN diff EXAMPLE
  fleet NOUN diff EXAMPLE prod`),
			Flags: cmdenv.ReadFlags(),
		}, cmdenv.ArgsBetween(1, 3), ofNoun(definitionDiff)),
		env.Leaf(&cli.Command{
			Name:      "label",
			ArgsUsage: "NAME[:VERSION] LABEL...",
			Usage:     "label a version of a " + n.Name,
			Description: help(`Adds labels to VERSION, or to the newest version. A label that is already on another
version is moved. The version labeled "default" is used when no version is specified.

Examples:
  fleet NOUN label EXAMPLE:3 default
  fleet NOUN label EXAMPLE prod
  fleet NOUN label EXAMPLE prod --remove`),
			Flags: cmdenv.Flags([]cli.Flag{Opt.Remove.Define("remove the labels")}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.MinArgs(2), ofNoun(definitionLabel)),
		env.Leaf(&cli.Command{
			Name:        "rm",
			Aliases:     []string{"delete"},
			ArgsUsage:   "NAME...",
			Usage:       "delete " + n.Name + "s and all their versions",
			Description: help("Example:\n  fleet NOUN rm EXAMPLE"),
			Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
		}, cmdenv.MinArgs(1), ofNoun(DefinitionRm)),
	}
}

func definitionLs(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	// Only the table's extra columns need the content of each definition.
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{
		Type:     n.Type,
		Path:     c.Args().First(),
		Contents: n.Cells != nil && cmdenv.Opt.Output.Get(c) == cmdenv.FormTable,
	})
	if err != nil {
		return err
	}
	if n.Only != nil {
		all.Definitions, err = n.Only(env, c, api, all.Definitions)
		if err != nil {
			return err
		}
	}

	// A definition that this client cannot read, such as one from a newer release, is listed with a warning.
	definitions.NoteUnreadable(c.Context, n.Type, all.Definitions...)
	return printDefinitions(env, c, n, all)
}

// builtInLs lists the built-ins of this binary. It needs no connection.
func builtInLs(env *cmdenv.Env, c *cli.Context, n *Noun) error {
	var all fleet.DescribeDefinitionsResult
	for _, name := range n.BuiltInNames() {
		v, err := n.BuiltIn(name)
		if err != nil {
			return err
		}
		all.Definitions = append(all.Definitions, *v)
	}
	return printDefinitions(env, c, n, &all)
}

func printDefinitions(env *cmdenv.Env, c *cli.Context, n *Noun, all *fleet.DescribeDefinitionsResult) error {
	table := func(w io.Writer) { writeDefinitions(w, n, all.Definitions) }
	return env.Print(c, cmdenv.Result{Value: all, Names: definitions.Names(all.Definitions), Table: table})
}

func writeDefinitions(w io.Writer, n *Noun, all []fleet.DefinitionView) {
	headings := slices.Concat([]string{"NAME", "VERSION", "LABELS"}, n.Columns, []string{"CHANGED", "BY"})
	t := display.NewTable(headings...)
	for i := range all {
		v := &all[i]
		row := []string{v.Name, VersionText(v), strings.Join(v.Labels, " ")}
		if n.Cells != nil {
			row = append(row, n.Cells(v)...)
		}
		row = append(row, display.Date(v.Modified), string(v.Operator))
		t.Add(row...)
	}
	t.Write(w)
}

// VersionText formats the selected version, and also the newest if that differs.
func VersionText(v *fleet.DefinitionView) string {
	if v.Version == v.Newest {
		return fmt.Sprint(v.Version)
	}
	return fmt.Sprintf("%d of %d", v.Version, v.Newest)
}

// findDefinition returns the version that the first argument names. A built-in needs no connection.
func findDefinition(env *cmdenv.Env, c *cli.Context, n *Noun) (*fleet.DefinitionView, error) {
	name := c.Args().First()
	if n.BuiltIn != nil && definition.BuiltIn(name) {
		return n.BuiltIn(name)
	}

	var v *fleet.DefinitionView
	err := env.WithClient(c, func(api *client.Client) (err error) {
		v, err = definitions.FindVerbatim(c.Context, api, n.Type, name)
		if err != nil {
			return err
		}
		definitions.NoteUnreadable(c.Context, n.Type, *v)
		return nil
	})
	return v, err
}

func definitionShow(env *cmdenv.Env, c *cli.Context, n *Noun) error {
	v, err := findDefinition(env, c, n)
	if err != nil {
		return err
	}

	if Opt.Content.Get(c) {
		_, err := env.Out.Write(v.Bytes())
		return err
	}

	return env.Print(c, cmdenv.Result{Value: v, Names: []string{v.Name}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"name", v.Name,
			"version", VersionText(v),
			"labels", strings.Join(v.Labels, " "),
			"changed", display.Date(v.Modified),
			"by", string(v.Operator),
			"sha256", v.SHA256,
		)
		for _, k := range slices.Sorted(maps.Keys(v.Attributes)) {
			display.WriteProperties(w, k, v.Attributes[k])
		}
		n.Show(w, v)
	}})
}

func definitionVersions(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	all, err := definitions.Versions(c.Context, api, n.Type, c.Args().First())
	if err != nil {
		return err
	}

	slices.Reverse(all)
	names := operator.Map(all, func(v fleet.DefinitionView) string { return fmt.Sprintf("%s:%d", v.Name, v.Version) })
	table := func(w io.Writer) { writeVersions(w, n, all) }
	return env.Print(c, cmdenv.Result{Value: fleet.DescribeDefinitionsResult{Definitions: all}, Names: names, Table: table})
}

func writeVersions(w io.Writer, n *Noun, all []fleet.DefinitionView) {
	const digestWidth = 12

	headings := slices.Concat([]string{"VERSION", "LABELS"}, n.Columns, []string{"CHANGED", "BY", "SHA256"})
	t := display.NewTable(headings...)
	for i := range all {
		v := &all[i]
		row := []string{fmt.Sprint(v.Version), strings.Join(v.Labels, " ")}
		switch {
		case v.Removed:
			row = append(row, slices.Repeat([]string{"removed"}, len(n.Columns))...)
		case n.Cells != nil:
			row = append(row, n.Cells(v)...)
		}
		shortDigest := v.SHA256[:min(digestWidth, len(v.SHA256))]
		row = append(row, display.Date(v.Modified), string(v.Operator), shortDigest)
		t.Add(row...)
	}
	t.Write(w)
}

func definitionDiff(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	from, to, err := definitions.Pair(c.Context, api, n.Type, c.Args().First(), c.Args().Tail())
	if err != nil {
		return err
	}

	lines := diffVersions(env, from, to)
	return env.Print(c, cmdenv.Result{Value: map[string]any{"From": from, "To": to}, Names: lines, Table: func(w io.Writer) {
		if len(lines) == 0 {
			fmt.Fprintf(env.Err, "versions %d and %d are identical\n", from.Version, to.Version)
			return
		}
		fmt.Fprintf(w, "--- %s:%d\n+++ %s:%d\n", from.Name, from.Version, to.Name, to.Version)
		for _, line := range lines {
			fmt.Fprintln(w, display.Escape(strings.TrimSuffix(line, "\n")))
		}
	}})
}

// diffVersions returns the differences in the attributes, followed by those in the content. A terminal
// gets a document's embedded files as plain lines, and a pipe gets them as they are stored.
func diffVersions(env *cmdenv.Env, from, to *fleet.DefinitionView) []string {
	const attributes, content = 0, 1 // indexes in the result of DiffTexts
	before := definitions.DiffTexts(from)
	after := definitions.DiffTexts(to)
	if env.OutTTY {
		before[content] = document.Readable(before[content])
		after[content] = document.Readable(after[content])
	}

	return slices.Concat(
		textdiff.Unified(before[attributes], after[attributes]),
		textdiff.Unified(before[content], after[content]),
	)
}

func definitionLabel(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	changed, err := definitions.Label(c.Context, api, n.Type, c.Args().First(), c.Args().Tail(), Opt.Remove.Get(c))
	if err != nil {
		return err
	}

	// A role allows specific versions of a document, and moving a label can put another one in use.
	if changed && n.Type == folder.Document {
		name, _ := fleet.CutSelector(c.Args().First()) // NAME without :VERSION
		NoteStaleRoles(env, c, api, []string{name}, nil)
	}
	return NoteIfUnchanged(env, changed, nil)
}

// DefinitionRm deletes the definitions that the arguments name. One that does not exist causes only a note.
func DefinitionRm(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	// Names that were already deleted get their note even if another name fails.
	alreadyDeleted, err := definitions.Remove(c.Context, api, n.Type, c.Args().Slice())
	for _, notFound := range alreadyDeleted {
		_ = env.IgnoreNotFound(notFound) // prints the note
	}
	if err != nil {
		return err
	}

	if n.Type == folder.Document || n.Type == fleet.RunbookType {
		env.WarningLines(runbooks.Dependents(c.Context, api, n.Type, c.Args().Slice()))
	}
	return nil
}

// NoteIfUnchanged reports that a successful request had nothing to change. It returns err, which is
// the error of that request.
func NoteIfUnchanged(env *cmdenv.Env, changed bool, err error) error {
	if err == nil && !changed {
		fmt.Fprintln(env.Err, "nothing to do: no change is needed")
	}
	return err
}
