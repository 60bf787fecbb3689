package documentcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

var documents = &defverbs.Noun{
	Type: "Document", Name: "document", Example: "rotate-logs", ShowAliases: []string{"get"},
	Columns: []string{"DESCRIPTION"},
	Cells: func(v *fleet.DefinitionView) []string {
		d, err := document.Parse(v.Bytes())
		if err != nil {
			return []string{""}
		}
		return []string{display.FirstLine(d.Description)}
	},
	Show: showDocument, BuiltInNames: document.BuiltinNames, BuiltIn: commandbuild.BuiltInDocument,
}

// DocumentCommand returns "fleet document".
func DocumentCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(documents.Type), "--document")
	env.Offer(parameterAssignments, "--param")
	env.Offer(parameterNames, "--each")
	env.Offer(cmdenv.OneOf(definition.TypeString), "import --type")

	put := env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE...", Usage: "create or update documents",
		Description: `Stores SSM documents, in JSON or YAML. The name is the file name without its
extension. Unchanged content does not create a new version.

Examples:
  fleet document put rotate-logs.yaml
  fleet document put documents/*.json
  fleet document put --name rotate-logs - < logs.json` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			defverbs.Opt.Name.Define("document `NAME`, instead of the file name (one file only)"),
		}, strictFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), func(env *cmdenv.Env, c *cli.Context) error {
		return defverbs.PutFiles(env, c, documents, definition.CheckDocumentName, func(path string, content []byte) (string, error) {
			return checkDocument(env, c, path, content)
		})
	})

	validate := env.Leaf(&cli.Command{
		Name: "validate", Aliases: []string{"lint"}, ArgsUsage: "FILE...", Usage: "check documents for errors without contacting the fleet",
		Description: `Example:
  fleet document validate rotate-logs.yaml

Exit codes: 0 all documents are valid, 1 some are invalid or --strict found a mistake,
64 usage error`,
		Flags: strictFlag(),
	}, cmdenv.MinArgs(1), documentValidate)

	return &cli.Command{
		Name: "document", Aliases: []string{"documents", "doc"}, Category: cmdenv.CategoryNouns, Usage: "manage SSM documents",
		Subcommands: append([]*cli.Command{put, validate}, defverbs.DefinitionVerbs(env, documents)...),
	}
}

func documentValidate(env *cmdenv.Env, c *cli.Context) error {
	bad := false
	for _, path := range c.Args().Slice() {
		name, content, err := env.ReadDocument(path)

		// The argument may name an AWS document instead of a file, so this note precedes a read error.
		if equivalent := document.Equivalent(cmdenv.FirstOf(name, path)); equivalent != "" {
			env.Notes([]string{fmt.Sprintf("fleet does not include %s; %s", cmdenv.FirstOf(name, path), equivalent)})
		}
		if err != nil {
			return err
		}

		summary, err := checkDocument(env, c, path, content)
		if err != nil {
			bad = true
			env.Fail(err)
			continue
		}
		fmt.Fprintln(env.Out, display.EscapeCell(path+": "+summary))
	}

	if bad {
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return nil
}

func showDocument(w io.Writer, v *fleet.DefinitionView) {
	d, err := document.Parse(v.Bytes())
	if err != nil {
		display.WriteProperties(w, "unreadable", err.Error())
		return
	}

	t, needed := remoterun.ParameterTable(d.Parameters)
	display.WriteProperties(w,
		"about", display.FirstLine(d.Description),
		"steps", fmt.Sprint(len(d.Steps)),
		"run it", "fleet run SET --document "+v.Name+needed)
	display.WriteTables(w, t)
}

// parametersOf returns "NAME=" with a description for each parameter of a document or runbook.
func parametersOf(v *fleet.DefinitionView) (all []string) {
	var parameters map[string]document.Parameter
	if d, err := document.Parse(v.Bytes()); err == nil {
		parameters = d.Parameters
	} else if rb, err := runbook.Parse(v.Bytes()); err == nil {
		parameters = rb.Parameters
	}

	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		all = append(all, name+"=\t"+display.FirstLine(parameters[name].Description)) // a tab precedes the description
	}
	return all
}

// checkDocument prints a document's notes and likely mistakes, even if it is invalid, and returns
// a summary. With --strict, a mistake is an error.
func checkDocument(env *cmdenv.Env, c *cli.Context, path string, content []byte) (string, error) {
	summary, notes, err := definitions.CheckDocument(path, content)
	mistakes := definitions.DocumentMistakes(path, content)

	// A note that is also a mistake is printed only once, as a mistake.
	isMistake := func(note string) bool { return slices.Contains(mistakes, fleet.Warning{Message: note}) }
	env.Notes(slices.DeleteFunc(notes, isMistake))
	strictErr := defverbs.ReportMistakes(env, mistakes, opt.Strict.Get(c))
	return summary, cmp.Or(err, strictErr)
}

// parameterAssignments completes "NAME=" for the document or runbook that the line names.
func parameterAssignments(c *cmdenv.Completer, typed string) cmdenv.Completion {
	typ, name := documents.Type, c.Given["document"]
	if c.Given["runbook"] != "" {
		typ, name = fleet.RunbookType, c.Given["runbook"]
	}

	askFleet := func(ctx context.Context, api *client.Client) ([]string, error) {
		found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{name}, Contents: true})
		if err != nil || len(found.Definitions) == 0 {
			return nil, err
		}
		return parametersOf(&found.Definitions[0]), nil
	}
	source := cmdenv.Source{Key: typ + " " + name, Valid: cmdenv.ValidName, Ask: askFleet}

	// A built-in document is part of this binary. The fleet does not store it.
	var completion cmdenv.Completion
	builtIn, err := commandbuild.BuiltInDocument(name)
	if err == nil && typ == documents.Type {
		completion = source.Filter(parametersOf(builtIn), typed)
	} else {
		completion = source.Complete(c, typed)
	}
	completion.Mode = cmdenv.ModeNoSpace // the value follows the "="
	return completion
}

// parameterNames is like parameterAssignments, but without the "=".
func parameterNames(c *cmdenv.Completer, typed string) cmdenv.Completion {
	r := cmdenv.Completion{Mode: cmdenv.ModeValues, Values: parameterAssignments(c, typed).Values}
	for i, v := range r.Values {
		r.Values[i].Value = strings.TrimSuffix(v.Value, "=")
	}
	return r
}
