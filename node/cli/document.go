package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/bind"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
)

var documents = &noun{
	typ: "Document", name: "document", example: "rotate-logs", showAliases: []string{"get"},
	columns: []string{"DESCRIPTION"},
	cells: func(v *fleet.DefinitionView) []string {
		d, err := document.Parse(v.Bytes())
		if err != nil {
			return []string{""}
		}
		return []string{firstLine(d.Description)}
	},
	show: showDocument, builtInNames: document.BuiltinNames, builtIn: bind.BuiltInDocument,
}

func firstLine(s string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return line
}

func (e *env) documentCommand() *cli.Command {
	e.offer(storedNames(documents.typ), "--document")
	e.offer(parameterAssignments, "--param")
	e.offer(parameterNames, "--each")
	put := leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE...", Usage: "create or update documents",
		Description: `Stores SSM documents, in JSON or YAML. The name is the file name without its
extension. Unchanged content does not create a new version.

Examples:
  fleet document put rotate-logs.yaml
  fleet document put documents/*.json
  fleet document put --name rotate-logs - < logs.json` + requestExits,
		Flags: flags([]cli.Flag{&cli.StringFlag{Name: "name", Usage: "document `NAME`, instead of the file name (one file only)"}}, outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, -1, func(c *cli.Context) error {
		return e.putFiles(c, documents, definition.CheckDocumentName, e.checkDocument)
	})
	validate := leaf(&cli.Command{
		Name: "validate", ArgsUsage: "FILE...", Usage: "check documents for errors without contacting the fleet",
		Description: `Example:
  fleet document validate rotate-logs.yaml

Exit codes: 0 all documents are valid, 1 some are invalid, 64 usage error`,
	}, 1, -1, e.documentValidate)
	return &cli.Command{
		Name: "document", Aliases: []string{"documents", "doc"}, Category: categoryNouns, Usage: "manage SSM documents",
		Subcommands: append([]*cli.Command{put, validate}, e.definitionVerbs(documents)...),
	}
}

// printPut says what became of each name.
func (e *env) printPut(c *cli.Context, done []definitions.PutResult, about func(name string) string) error {
	names := operator.Map(done, func(d definitions.PutResult) string { return d.Name })
	return e.print(c, result{value: done, names: names, table: func(w io.Writer) {
		for _, d := range done {
			text := about(d.Name)
			if d.Unchanged {
				text = "unchanged"
			}
			fmt.Fprintln(w, escapeCell(strings.TrimRight(fmt.Sprintf("%s version %d, %s", d.Name, d.Version, text), ", ")))
		}
	}})
}

func (e *env) documentValidate(c *cli.Context) error {
	bad := false
	for _, path := range c.Args().Slice() {
		name, content, err := e.readDocument(path)
		if equivalent := document.Equivalent(firstOf(name, path)); equivalent != "" {
			e.notes([]string{fmt.Sprintf("fleet does not include %s; %s", firstOf(name, path), equivalent)})
		}
		if err != nil {
			return err
		}
		summary, err := e.checkDocument(path, content)
		if err != nil {
			bad = true
			e.fail(err)
			continue
		}
		fmt.Fprintln(e.out, escapeCell(path+": "+summary))
	}
	if bad {
		return exitError(ExitFailed)
	}
	return nil
}

func showDocument(w io.Writer, v *fleet.DefinitionView) {
	d, err := document.Parse(v.Bytes())
	if err != nil {
		properties(w, "unreadable", err.Error())
		return
	}
	t, needed := parameterTable(d.Parameters)
	properties(w, "about", firstLine(d.Description), "steps", fmt.Sprint(len(d.Steps)), "run it", "fleet run SET --document "+v.Name+needed)
	writeTables(w, t)
}

// parameterTable lists parameters. needed has " NAME=..." for each that has no default.
func parameterTable(parameters map[string]document.Parameter) (t *table, needed string) {
	t = newTable("PARAMETER", "TYPE", "DEFAULT", "ABOUT")
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		p := parameters[name]
		initial := firstLine(p.DefaultText())
		switch {
		case p.Default == nil:
			initial = "(needed)"
			needed += " " + name + "=..."
		case initial == "":
			initial = "(empty)"
		}
		t.add(name, string(p.Type), initial, firstLine(p.Description))
	}
	return t, needed
}

// documentFlags say of fleet run that it runs a document instead of a command.
func documentFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "document", Usage: "run the document `NAME` or NAME:VERSION instead of a command; KEY=VALUE arguments set its parameters"},
		&cli.GenericFlag{Name: "param", Value: &rawValues{}, Usage: "set the document parameter `KEY=VALUE`; repeat a key to pass a list"},
		&cli.StringFlag{Name: "param-file", Usage: "read document parameters from `FILE`, in JSON or YAML, as for aws ssm send-command --parameters"},
		&cli.GenericFlag{Name: "param-from", Value: &rawValues{}, Usage: "set a document parameter to the text of a local file, as `KEY=FILE`; repeatable"},
	}
}

// documentWords takes the words of a line that runs a document: parameters, and
// node sets, which become those of --node.
func documentWords(c *cli.Context) error {
	for _, word := range c.Args().Slice() {
		if !strings.Contains(word, "=") && word != "--" {
			if err := c.Set("node", word); err != nil {
				return err
			}
		}
	}
	return nil
}

// documentParameters are those of the command line.
func documentParameters(c *cli.Context) (map[string][]string, error) {
	words := c.Args().Slice()
	if given, ok := c.Generic("param").(*rawValues); ok && given != nil {
		words = slices.Concat(words, *given)
	}
	if given, ok := c.Generic("param-from").(*rawValues); ok && given != nil {
		for _, pair := range *given {
			word, err := definitions.ParameterFromFile(pair)
			if err != nil {
				return nil, usagef("--param-from %.200s: %s", pair, err)
			}
			words = append(words, word)
		}
	}
	return definitions.DocumentParameters(c.String("param-file"), words)
}

// runsDocument reports whether a line of fleet run is for a document: then its
// flags may stand behind the hosts. rest is what follows the flags so far.
func runsDocument(flags, rest []string) bool {
	is := func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--document" || name == "-d"
	}
	if slices.ContainsFunc(flags, is) {
		return true
	}
	end := slices.Index(rest, "--")
	return end < 0 && !slices.ContainsFunc(flags, selects) && slices.ContainsFunc(rest, is)
}

// parametersOf is "NAME=" of each parameter of a document or runbook, with what it is.
func parametersOf(v *fleet.DefinitionView) (all []string) {
	var parameters map[string]document.Parameter
	if d, err := document.Parse(v.Bytes()); err == nil {
		parameters = d.Parameters
	} else if rb, err := runbook.Parse(v.Bytes()); err == nil {
		parameters = rb.Parameters
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		all = append(all, name+"=\t"+firstLine(parameters[name].Description))
	}
	return all
}

func (e *env) checkDocument(path string, content []byte) (string, error) {
	summary, notes, err := definitions.CheckDocument(path, content)
	e.notes(notes)
	return summary, err
}

// parameterAssignments completes "NAME=" for the document or runbook that the line names.
func parameterAssignments(c *completer, typed string) completion {
	typ, name := documents.typ, c.given["document"]
	if c.given["runbook"] != "" {
		typ, name = fleet.RunbookType, c.given["runbook"]
	}
	s := source{key: typ + " " + name, valid: validName, ask: func(ctx context.Context, api *client.Client) ([]string, error) {
		found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{name}, Contents: true})
		if err != nil || len(found.Definitions) == 0 {
			return nil, err
		}
		return parametersOf(&found.Definitions[0]), nil
	}}
	if v, err := bind.BuiltInDocument(name); err == nil && typ == documents.typ { // the fleet does not store it
		return completion{mode: modeNoSpace, values: s.filter(parametersOf(v), typed).values}
	}
	return completion{mode: modeNoSpace, values: s.complete(c, typed).values}
}

func parameterNames(c *completer, typed string) completion {
	r := completion{values: parameterAssignments(c, typed).values}
	for i, v := range r.values {
		r.values[i].value = strings.TrimSuffix(v.value, "=")
	}
	return r
}
