package defverbs

// This file implements the verbs "show" and "diff", which print and compare versions of a definition,
// such as a document or a parameter.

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
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
)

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

	table := func(w io.Writer) { writeDefinition(w, n, v) }
	return env.Print(c, cmdenv.Result{Value: v, Names: []string{v.Name}, Table: table})
}

// writeDefinition writes the properties that all definitions have, and then those of v's type.
func writeDefinition(w io.Writer, n *Noun, v *fleet.DefinitionView) {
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
}

func definitionDiff(env *cmdenv.Env, c *cli.Context, api *client.Client, n *Noun) error {
	from, to, err := definitions.Pair(c.Context, api, n.Type, c.Args().First(), c.Args().Tail())
	if err != nil {
		return err
	}

	stored := diffVersions(from, to, asStored)
	return env.Print(c, cmdenv.Result{Value: map[string]any{"From": from, "To": to}, Names: stored, Table: func(w io.Writer) {
		lines := diffVersions(from, to, document.Readable) // shows embedded files as plain lines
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

func asStored(content string) string { return content }

// diffVersions returns the differences in the attributes, followed by those in the content as render shows it.
func diffVersions(from, to *fleet.DefinitionView, render func(content string) string) []string {
	const attributes, content = 0, 1 // indexes in the result of DiffTexts
	before := definitions.DiffTexts(from)
	after := definitions.DiffTexts(to)

	return slices.Concat(
		textdiff.Unified(before[attributes], after[attributes]),
		textdiff.Unified(render(before[content]), render(after[content])),
	)
}
