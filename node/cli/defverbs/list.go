package defverbs

// This file implements the verbs "ls" and "versions". They list definitions, which are named objects
// such as documents, and the numbered versions of one definition.

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
)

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
