package defverbs

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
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
