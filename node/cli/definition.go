package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/bind"
	"fleet/node/spec/definition"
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

	// ls may have flags of its own that leave some out.
	lsFlags []cli.Flag
	only    func(c *cli.Context, api *client.Client, all []fleet.DefinitionView) ([]fleet.DefinitionView, error)
}

// nouns are all types of definitions that there are commands for.
func nouns() []*noun { return []*noun{documents, parameters, rules, baselines} }

// nounOf finds one of them; nil if there is none.
func nounOf(is func(*noun) bool) *noun {
	if i := slices.IndexFunc(nouns(), is); i >= 0 {
		return nouns()[i]
	}
	return nil
}

const definitionExits = `

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`

// definitionVerbs are the commands that every noun has.
func (e *env) definitionVerbs(n *noun) []*cli.Command {
	read := func() []cli.Flag { return flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()) }
	help := func(text string) string {
		return strings.NewReplacer("NOUN", n.name, "EXAMPLE", n.example).Replace(text) + definitionExits
	}
	ls, most := &cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list " + n.name + "s, each as it counts now",
		Description: help("Examples:\n  fleet NOUN ls\n  fleet NOUN ls -o name"), Flags: append(read(), n.lsFlags...),
	}, 0
	if n.paths {
		ls.ArgsUsage, most = "[PATH]", 1
	}
	ofNoun := func(verb func(*cli.Context, *client.Client, *noun) error) cli.ActionFunc {
		return e.connected(func(c *cli.Context, api *client.Client) error { return verb(c, api, n) })
	}
	if names, _ := builtInsOf(n); names != nil {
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
			Description: help(`VERSION is a number or a label. Without one it is the version with the label
"default", else the newest.

Examples:
  fleet NOUN show EXAMPLE
  fleet NOUN show EXAMPLE:2 --content > old`),
			Flags: append(read(), &cli.BoolFlag{Name: "content", Usage: "print the content alone, byte for byte"}),
		}, 1, 1, func(c *cli.Context) error { return e.definitionShow(c, n) }),
		leaf(&cli.Command{
			Name: "versions", Aliases: []string{"history"}, ArgsUsage: "NAME", Usage: "list the versions of a " + n.name + ", with who made them",
			Description: help("The newest 100 are kept, and those with a label.\n\nExample:\n  fleet NOUN versions EXAMPLE"), Flags: read(),
		}, 1, 1, ofNoun(e.definitionVersions)),
		leaf(&cli.Command{
			Name: "diff", ArgsUsage: "NAME [VERSION [VERSION]]", Usage: "show how two versions of a " + n.name + " differ",
			Description: help(`Without a VERSION it is the newest and the one before it, with one that one and
the newest. A VERSION is a number or a label.

Examples:
  fleet NOUN diff EXAMPLE
  fleet NOUN diff EXAMPLE prod`), Flags: read(),
		}, 1, 3, ofNoun(e.definitionDiff)),
		leaf(&cli.Command{
			Name: "label", ArgsUsage: "NAME[:VERSION] LABEL...", Usage: "put labels on a version of a " + n.name,
			Description: help(`A label is on one version at most: it moves there. Without a VERSION it is the
newest. The version with the label "default" is the one that counts when none is
named.

Examples:
  fleet NOUN label EXAMPLE:3 default
  fleet NOUN label EXAMPLE prod
  fleet NOUN label EXAMPLE prod --remove`),
			Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "remove", Usage: "take the labels away"}}, clientFlags(), timeoutFlag()),
		}, 2, -1, func(c *cli.Context) error { return e.definitionLabel(c, n) }),
		leaf(&cli.Command{
			Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "remove " + n.name + "s with all their versions",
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

// builtInsOf returns the names of a noun's built-ins and a function that finds one,
// or nil if the noun has none.
func builtInsOf(n *noun) (names []string, find func(string) (*fleet.DefinitionView, error)) {
	switch n {
	case documents:
		return document.BuiltinNames(), bind.BuiltInDocument
	case baselines:
		return definition.PredefinedBaselines(), bind.BuiltInBaseline
	}
	return nil, nil
}

// builtInLs lists the built-ins of this binary. It needs no connection.
func (e *env) builtInLs(c *cli.Context, n *noun) error {
	names, find := builtInsOf(n)
	var all fleet.DescribeDefinitionsResult
	for _, name := range names {
		v, err := find(name)
		if err != nil {
			return err
		}
		all.Definitions = append(all.Definitions, *v)
	}
	return e.printDefinitions(c, n, &all)
}

func (e *env) printDefinitions(c *cli.Context, n *noun, all *fleet.DescribeDefinitionsResult) error {
	names := []string{}
	for _, v := range all.Definitions {
		names = append(names, v.Name)
	}
	return e.print(c, result{value: all, names: names, table: func(w io.Writer) {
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

func (e *env) oneDefinition(c *cli.Context, n *noun) (*fleet.DefinitionView, error) {
	if _, find := builtInsOf(n); find != nil && definition.BuiltIn(c.Args().First()) {
		return find(c.Args().First())
	}
	api, err := e.connect(c)
	if err != nil {
		return nil, err
	}
	defer api.Close()
	return definitions.Find(c.Context, api, n.typ, c.Args().First())
}

func (e *env) definitionShow(c *cli.Context, n *noun) error {
	v, err := e.oneDefinition(c, n)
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

// versionsOf is all versions of a name, oldest first.
func versionsOf(c *cli.Context, api *client.Client, n *noun, name string) ([]fleet.DefinitionView, error) {
	if _, selector := fleet.CutSelector(name); selector != "" {
		return nil, usagef("%q: a name without a version belongs here", name)
	}
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: n.typ, Names: []string{name}, Versions: true, Contents: true})
	if err != nil {
		return nil, err
	}
	if len(all.Definitions) == 0 {
		_, err := definitions.FindExact(c.Context, api, n.typ, name)
		return nil, err
	}
	return all.Definitions, nil
}

func (e *env) definitionVersions(c *cli.Context, api *client.Client, n *noun) error {
	all, err := versionsOf(c, api, n, c.Args().First())
	if err != nil {
		return err
	}
	slices.Reverse(all)
	names := []string{}
	for _, v := range all {
		names = append(names, fmt.Sprintf("%s:%d", v.Name, v.Version))
	}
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
	all, err := versionsOf(c, api, n, c.Args().First())
	if err != nil {
		return err
	}
	find := func(text string) (*fleet.DefinitionView, error) {
		for i := range all {
			if fmt.Sprint(all[i].Version) == text || slices.Contains(all[i].Labels, text) {
				return &all[i], nil
			}
		}
		return nil, fleet.Errorf(fleet.NotFound, "%s %s has no version %q", n.name, c.Args().First(), text).
			WithHint("see which there are: fleet %s versions %s", n.name, c.Args().First())
	}
	if len(all) == 1 && c.NArg() == 1 {
		return fleet.Errorf(fleet.NotFound, "%s %s has one version only", n.name, c.Args().First())
	}
	from, to := &all[max(0, len(all)-2)], &all[len(all)-1]
	if c.NArg() > 1 {
		if from, err = find(c.Args().Get(1)); err != nil {
			return err
		}
	}
	if c.NArg() > 2 {
		if to, err = find(c.Args().Get(2)); err != nil {
			return err
		}
	}
	lines := slices.Concat(unifiedDiff(attributeText(from), attributeText(to)), unifiedDiff(contentText(from), contentText(to)))
	return e.print(c, result{value: map[string]any{"From": from, "To": to}, names: lines, table: func(w io.Writer) {
		if len(lines) == 0 {
			fmt.Fprintf(e.err, "versions %d and %d are the same\n", from.Version, to.Version)
			return
		}
		fmt.Fprintf(w, "--- %s:%d\n+++ %s:%d\n", from.Name, from.Version, to.Name, to.Version)
		for _, line := range lines {
			fmt.Fprintln(w, escape(strings.TrimSuffix(line, "\n")))
		}
	}})
}

// contentText is a content for people; that of a secret says only which it is.
func contentText(v *fleet.DefinitionView) string {
	if isSecret(v.Attributes) {
		return fmt.Sprintf("sealed %.12s\n", v.SHA256)
	}
	return string(v.Bytes())
}

// attributeText has a line for each attribute.
func attributeText(v *fleet.DefinitionView) string {
	var text strings.Builder
	for _, k := range slices.Sorted(maps.Keys(v.Attributes)) {
		fmt.Fprintf(&text, "%s: %s\n", k, v.Attributes[k])
	}
	return text.String()
}

func (e *env) definitionLabel(c *cli.Context, n *noun) error {
	name, selector := fleet.CutSelector(c.Args().First())
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	all, err := versionsOf(c, api, n, name)
	if err != nil {
		return err
	}
	newest := all[len(all)-1].Version
	on := func(label string) uint32 {
		for _, v := range all {
			if slices.Contains(v.Labels, label) {
				return v.Version
			}
		}
		return 0
	}
	to := newest
	if selector != "" {
		if to = on(selector); to == 0 {
			v, err := strconv.ParseUint(selector, 10, 32)
			if err != nil {
				return fleet.Errorf(fleet.NotFound, "%s %s has no version %q", n.name, name, selector)
			}
			to = uint32(v)
		}
	}
	if c.Bool("remove") {
		to = 0
	}
	item := fleet.DefineItem{Name: name, Expect: newest}
	for _, label := range slices.Compact(slices.Sorted(slices.Values(c.Args().Tail()))) {
		if from := on(label); from != to {
			item.Labels = append(item.Labels, fleet.LabelMove{Label: label, From: from, To: to})
		}
	}
	if len(item.Labels) == 0 {
		fmt.Fprintln(e.err, "nothing to do: it is so already")
		return nil
	}
	_, err = api.Define(c.Context, n.typ, []client.Change{{DefineItem: item}})
	return err
}

func (e *env) definitionRm(c *cli.Context, api *client.Client, n *noun) error {
	var changes []client.Change
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.Args().Slice()))) {
		if _, selector := fleet.CutSelector(name); selector != "" {
			return usagef("%q: versions are not removed one by one", name).WithHint("all of it: fleet %s rm %s", n.name, strings.Split(name, ":")[0])
		}
		v, err := definitions.FindExact(c.Context, api, n.typ, name+":"+fleet.SelectNewest)
		if errors.Is(err, definitions.ErrRemoved) {
			_ = e.removedBefore(err) // it is said
			continue
		}
		if err != nil {
			return err
		}
		changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: v.Name, Expect: v.Newest, Remove: true}})
	}
	if len(changes) == 0 {
		return nil
	}
	_, err := api.Define(c.Context, n.typ, changes)
	return err
}

// put is what became of one name.
type putResult struct {
	Name      string `json:"Name"`
	Version   uint32 `json:"Version"`
	Unchanged bool   `json:"Unchanged,omitempty"` // it had this content already
}

// mostTries is how often a put is tried when somebody else changes the same.
const mostTries = 5

// putDefinitions makes new versions where content or attributes are others than
// those of the newest ones. With a version in ifVersion that must be the newest.
func putDefinitions(c *cli.Context, api *client.Client, typ string, items []client.Change, ifVersion *uint32) ([]putResult, error) {
	made := map[string]bool{}
	for try := 1; ; try++ {
		names := make([]string, 0, len(items))
		for _, i := range items {
			names = append(names, i.Name+":"+fleet.SelectNewest)
		}
		now, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ, Names: names})
		if err != nil {
			return nil, err
		}
		known := map[string]*fleet.DefinitionView{}
		for i := range now.Definitions {
			known[now.Definitions[i].Name] = &now.Definitions[i]
		}
		results := make([]putResult, 0, len(items))
		var changes []client.Change
		for _, i := range items {
			v := known[i.Name]
			if v == nil {
				v = &fleet.DefinitionView{}
			}
			i.Expect = v.Version
			if ifVersion != nil {
				i.Expect = *ifVersion
			}
			if v.SHA256 == fleet.Sum(i.Content).String() && maps.Equal(v.Attributes, i.Attributes) && i.Expect == v.Version {
				results = append(results, putResult{i.Name, v.Version, !made[i.Name]})
				continue
			}
			changes = append(changes, i)
			results = append(results, putResult{i.Name, i.Expect + 1, false})
		}
		if len(changes) == 0 {
			return results, nil
		}
		done, err := api.Define(c.Context, typ, changes)
		if fleet.KindOf(err) != fleet.Conflict || ifVersion != nil || try == mostTries {
			return results, err
		}
		for _, d := range done {
			made[d.Name] = true
		}
	}
}

// askDefinitions is what completion offers: names of a type, or, for the type and
// a name of one document, its parameters.
func askDefinitions(ctx context.Context, api *client.Client, kind string) ([]string, error) {
	typ, name, _ := strings.Cut(kind, " ")
	req := fleet.DescribeDefinitionsRequest{Type: typ}
	if name != "" {
		req.Names, req.Contents = []string{name}, true
	}
	found, err := api.Definitions(ctx, req)
	if err != nil {
		return nil, err
	}
	var all []string
	for i := range found.Definitions {
		if name == "" {
			all = append(all, found.Definitions[i].Name)
			continue
		}
		all = append(all, parametersOf(&found.Definitions[i])...)
	}
	return all, nil
}

var errNoContent = errors.New("it is empty")

// putFiles puts the files that are named as definitions of one type. check says what is
// wrong with one, or else what it is, in a line.
func (e *env) putFiles(c *cli.Context, n *noun, checkName func(string) error, check func(path string, content []byte) (string, error)) error {
	if c.IsSet("name") && c.NArg() > 1 {
		return usagef("--name is for one file, not %d", c.NArg())
	}
	var items []client.Change
	summaries := map[string]string{}
	for _, path := range c.Args().Slice() {
		name, content, err := e.readDocument(path)
		if err != nil {
			return err
		}
		if name = firstOf(c.String("name"), name); name == "" {
			return usagef("which name has the %s from the standard input?", n.name).WithHint("fleet %s put --name NAME -", n.name)
		}
		if err := checkName(name); err != nil {
			return err
		}
		if _, twice := summaries[name]; twice {
			return usagef("two files give the %s %s", n.name, name)
		}
		if summaries[name], err = check(path, content); err != nil {
			return err
		}
		items = append(items, client.Change{DefineItem: fleet.DefineItem{Name: name}, Content: content})
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	done, err := putDefinitions(c, api, n.typ, items, nil)
	if err != nil {
		return err
	}
	e.warnOfPinnedPuts(c, api, n.typ, done)
	return e.printPut(c, done, func(name string) string { return summaries[name] })
}
