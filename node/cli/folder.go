package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/definition"
	"fleet/node/fleet"
	"fleet/node/folder"
)

const pruneFlag = "prune"

func (e *env) applyCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "apply", Category: categoryDaily, ArgsUsage: "DIR", Usage: "make the fleet have what a folder says",
		Description: `A folder has documents, one a file, and parameters, many to a file; docs/folder.md
shows both. What is in the fleet already is left as it is, so the command may be
repeated, also after it was cut short. "fleet diff DIR" shows before what it does.

Examples:
  fleet apply infra/
  fleet apply infra/ --prune

Exit codes: 0 the fleet has what the folder says, 1 the request failed, 3 no quorum,
4 not allowed, 64 usage`,
		Flags: flags([]cli.Flag{&cli.BoolFlag{Name: pruneFlag, Usage: "remove what only the fleet has, of the types that the folder has"}},
			outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, 1, e.apply)
}

func (e *env) diffCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "diff", Category: categoryDaily, ArgsUsage: "DIR", Usage: "show what \"fleet apply\" would change",
		Description: `Examples:
  fleet diff infra/
  fleet diff infra/ --prune -o name

Exit codes: 0 no difference, 1 there are differences, 2 the request failed,
3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags([]cli.Flag{&cli.BoolFlag{Name: pruneFlag, Usage: "with what apply --prune would remove"}},
			outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, 1, func(c *cli.Context) error { return e.troubled(e.diff(c)) })
}

func (e *env) exportFolderCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "export", Category: categoryDaily, ArgsUsage: "DIR", Usage: "write what the fleet has into a folder",
		Description: `What stands in a file of the folder already stays in that file. A file that says
what the fleet has is left as it is, with its comments.

Examples:
  fleet export infra/
  fleet export infra/ --prune && git -C infra diff

Exit codes: 0 done, 1 the request failed, 3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags([]cli.Flag{&cli.BoolFlag{Name: pruneFlag, Usage: "remove from the folder what the fleet does not have"}},
			clientFlags(), timeoutFlag()),
	}, 1, 1, e.connected(e.exportFolder))
}

func (e *env) importCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "import", Category: categoryDaily, ArgsUsage: "FILE...", Usage: "make a folder for \"fleet apply\" of what you have",
		Description: `Understands what "aws ssm get-parameters-by-path", "describe-parameters" and
"get-document" print, .env files, JSON, YAML, and CSV with the columns name and
value. - is the standard input. What has no counterpart is named. The fleet is
not asked.

Examples:
  aws ssm get-parameters-by-path --path / --recursive | fleet import - --to infra
  fleet import prod.env --prefix /app/prod --to infra

Exit codes: 0 done, 1 a file could not be read or written, 64 usage`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "`DIR` of the folder; it is made if it is not there"},
			&cli.StringFlag{Name: "prefix", Usage: "`PATH` before names that have none, as those of .env"},
		},
	}, 1, -1, e.importFiles)
}

// folderChange is one difference between a folder and the fleet.
type folderChange struct {
	Change string `json:"Change"` // create, update or remove
	Type   string `json:"Type"`
	Name   string `json:"Name"`
	From   uint32 `json:"From,omitempty"` // the version that the fleet has
	To     uint32 `json:"To,omitempty"`   // the version that was made

	item *folder.Item
	have *fleet.DefinitionView
}

const (
	created = "create"
	updated = "update"
	removed = "remove"
)

var changeSigns = map[string]string{created: "+", updated: "~", removed: "-"}

func (f *folderChange) line() string {
	noun := strings.TrimPrefix(strings.ToLower(f.Type), "compliance") // a rule
	text := fmt.Sprintf("%s %-9s  %s", changeSigns[f.Change], noun, f.Name)
	switch {
	case f.From > 0 && f.To > 0:
		text += fmt.Sprintf("  version %d -> %d", f.From, f.To)
	case f.To > 0:
		text += fmt.Sprintf("  version %d", f.To)
	}
	return text
}

// readFolder reads a folder and checks what it says, all of it.
func readFolder(dir string) ([]*folder.Item, error) {
	items, err := folder.Read(dir)
	problems := []error{err}
	for _, item := range items {
		if err := checkItem(item); err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", filepath.Join(dir, item.File), err))
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if len(items) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s has no documents, parameters, rules or baselines", dir)
	}
	return items, nil
}

// checkItem says why the fleet cannot have a definition.
func checkItem(item *folder.Item) error {
	typ, err := definition.ByName(item.Type)
	if err == nil {
		err = typ.Check(item.Name, item.Content, item.Attributes)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", item.Name, err)
	}
	return nil
}

// newestOf is the newest version of each name of a type that the fleet has.
func newestOf(c *cli.Context, api *client.Client, typ string, contents bool) (map[string]*fleet.DefinitionView, error) {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	newest := map[string]*fleet.DefinitionView{}
	if len(all.Definitions) == 0 {
		return newest, nil
	}
	names := make([]string, 0, len(all.Definitions))
	for _, v := range all.Definitions {
		names = append(names, v.Name+":"+fleet.SelectNewest)
	}
	found, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: typ, Names: names, Contents: contents})
	if err != nil {
		return nil, err
	}
	for i := range found.Definitions {
		if v := &found.Definitions[i]; !v.Removed {
			newest[v.Name] = v
		}
	}
	return newest, nil
}

// compareFolder finds what differs, and how many definitions of the folder's
// types only the fleet has.
func compareFolder(c *cli.Context, api *client.Client, items []*folder.Item, contents bool) (changes []folderChange, extra int, err error) {
	have := map[string]map[string]*fleet.DefinitionView{}
	for _, item := range items {
		if have[item.Type] == nil {
			if have[item.Type], err = newestOf(c, api, item.Type, contents); err != nil {
				return nil, 0, err
			}
		}
	}
	for _, byName := range have { // a folder is for many eyes
		maps.DeleteFunc(byName, func(name string, v *fleet.DefinitionView) bool {
			named := slices.ContainsFunc(items, func(i *folder.Item) bool { return i.Type == definition.Parameter && i.Name == name })
			if isSecret(v.Attributes) && named {
				err = fleet.Errorf(fleet.Conflict, "%s is a secret in the fleet, and the folder has a value for it", name).
					WithHint("take it out of the folder, and set it with: fleet param put %s --secret", name)
			}
			return isSecret(v.Attributes)
		})
	}
	if err != nil {
		return nil, 0, err
	}
	for _, item := range items {
		v := have[item.Type][item.Name]
		delete(have[item.Type], item.Name)
		switch {
		case v == nil:
			changes = append(changes, folderChange{Change: created, Type: item.Type, Name: item.Name, item: item})
		case v.SHA256 != fleet.Sum(item.Content).String() || !maps.Equal(v.Attributes, item.Attributes):
			changes = append(changes, folderChange{Change: updated, Type: item.Type, Name: item.Name, From: v.Version, item: item, have: v})
		}
	}
	for typ, left := range have {
		if !c.Bool(pruneFlag) {
			extra += len(left)
			continue
		}
		for name, v := range left {
			changes = append(changes, folderChange{Change: removed, Type: typ, Name: name, From: v.Version, have: v})
		}
	}
	slices.SortFunc(changes, compareChanges)
	return changes, extra, nil
}

// compareChanges orders changes so that what others refer to comes first:
// parameters before documents, and removals last.
func compareChanges(a, b folderChange) int {
	rank := func(f folderChange) string {
		switch {
		case f.Change == removed:
			return "3"
		case f.Type == folder.Parameter:
			return "1"
		}
		return "2"
	}
	return strings.Compare(rank(a)+a.Type+" "+a.Name, rank(b)+b.Type+" "+b.Name)
}

// openFolder reads the folder that is named and compares it with the fleet.
func (e *env) openFolder(c *cli.Context, contents bool) (api *client.Client, changes []folderChange, extra int, err error) {
	if err := checkForm(c); err != nil {
		return nil, nil, 0, err
	}
	items, err := readFolder(c.Args().First())
	if err != nil {
		return nil, nil, 0, err
	}
	if api, err = e.connect(c); err != nil {
		return nil, nil, 0, err
	}
	if changes, extra, err = compareFolder(c, api, items, contents); err != nil {
		api.Close()
	}
	return api, changes, extra, err
}

func (e *env) apply(c *cli.Context) error {
	api, changes, extra, err := e.openFolder(c, false)
	if err != nil {
		return err
	}
	defer api.Close()
	var wrong []error
	for _, f := range changes {
		if f.Type == folder.Rule && f.Change != removed { // it is asked before it is kept
			if s, err := judge(c, api, f.Name, f.item.Content); err != nil {
				wrong = append(wrong, fmt.Errorf("%s: %w", f.item.File, err))
			} else {
				e.ruleWarnings(s)
			}
		}
		if f.Type == folder.Baseline && f.Change != removed {
			e.baselineWarnings(f.item.File, f.item.Content)
		}
	}
	if err := errors.Join(wrong...); err != nil {
		return err
	}
	for begin := 0; begin < len(changes); {
		end := begin + 1
		for end < len(changes) && changes[end].Type == changes[begin].Type && (changes[end].Change == removed) == (changes[begin].Change == removed) {
			end++
		}
		if err := applyChanges(c, api, changes[begin:end]); err != nil {
			return err
		}
		begin = end
	}
	return e.printChanges(c, changes, extra, func(w io.Writer, f *folderChange) { fmt.Fprintln(w, escapeCell(f.line())) })
}

// applyChanges makes changes of one type: new versions, or removals.
func applyChanges(c *cli.Context, api *client.Client, changes []folderChange) error {
	var wanted []client.Change
	for i := range changes {
		f := &changes[i]
		if f.Change == removed {
			wanted = append(wanted, client.Change{DefineItem: fleet.DefineItem{Name: f.Name, Expect: f.From, Remove: true}})
			continue
		}
		wanted = append(wanted, client.Change{DefineItem: fleet.DefineItem{Name: f.Name, Attributes: f.item.Attributes}, Content: f.item.Content})
	}
	if changes[0].Change == removed {
		_, err := api.Define(c.Context, changes[0].Type, wanted)
		return err
	}
	done, err := putDefinitions(c, api, changes[0].Type, wanted, nil)
	for i := range done {
		changes[i].To = done[i].Version
	}
	return err
}

func (e *env) printChanges(c *cli.Context, changes []folderChange, extra int, show func(w io.Writer, f *folderChange)) error {
	names := []string{}
	for _, f := range changes {
		names = append(names, f.Name)
	}
	err := e.print(c, result{value: struct {
		Changes []folderChange `json:"Changes"`
	}{append([]folderChange{}, changes...)}, names: names, table: func(w io.Writer) {
		for i := range changes {
			show(w, &changes[i])
		}
	}})
	total := count(len(changes), "change")
	if len(changes) == 0 {
		total = "no changes"
	}
	if extra > 0 {
		total += fmt.Sprintf("; only the fleet has %s more (--prune removes them)", count(extra, "definition"))
	}
	fmt.Fprintln(e.err, total)
	return err
}

func (e *env) diff(c *cli.Context) error {
	api, changes, extra, err := e.openFolder(c, true)
	if err != nil {
		return err
	}
	defer api.Close()
	err = e.printChanges(c, changes, extra, func(w io.Writer, f *folderChange) {
		fmt.Fprintln(w, escapeCell(f.line()))
		if f.Change != updated {
			return
		}
		for _, line := range unifiedDiff(string(f.have.Bytes()), string(f.item.Content)) {
			fmt.Fprintln(w, "    "+escape(line))
		}
		for _, k := range slices.Sorted(maps.Keys(f.have.Attributes)) {
			if f.item.Attributes[k] != f.have.Attributes[k] {
				fmt.Fprintln(w, "    "+escapeCell("-"+k+": "+f.have.Attributes[k]))
			}
		}
		for _, k := range slices.Sorted(maps.Keys(f.item.Attributes)) {
			if f.item.Attributes[k] != f.have.Attributes[k] {
				fmt.Fprintln(w, "    "+escapeCell("+"+k+": "+f.item.Attributes[k]))
			}
		}
	})
	if err == nil && len(changes) > 0 {
		return exitError(ExitFailed) // as diff has it
	}
	return err
}

// troubled reports an error of a command that says "there are differences" by
// the exit code 1, and gives it another.
func (e *env) troubled(err error) error {
	var said exitError
	if err == nil || errors.As(err, &said) {
		return err
	}
	code := e.fail(err)
	if code == ExitFailed {
		code = ExitSome
	}
	return exitError(code)
}

func (e *env) exportFolder(c *cli.Context, api *client.Client) error {
	var items []*folder.Item
	for _, typ := range definition.Types {
		have, err := newestOf(c, api, typ.Name, true)
		if err != nil {
			return err
		}
		for _, v := range have {
			if isSecret(v.Attributes) {
				continue
			}
			items = append(items, &folder.Item{Type: typ.Name, Name: v.Name, Content: v.Bytes(), Attributes: v.Attributes})
		}
	}
	return e.writeFolder(c.Args().First(), items, c.Bool(pruneFlag), true)
}

// writeFolder writes into a folder and says what it did.
func (e *env) writeFolder(dir string, items []*folder.Item, prune, extra bool) error {
	w, err := folder.Write(dir, items, prune)
	if w != nil {
		for _, file := range w.Files {
			fmt.Fprintln(e.out, escapeCell(filepath.Join(dir, file)))
		}
		for _, file := range w.Removed {
			fmt.Fprintf(e.err, "removed %s\n", escapeCell(filepath.Join(dir, file)))
		}
		for _, only := range w.Extra {
			if extra {
				fmt.Fprintf(e.err, "only the folder has %s (--prune removes it)\n", escapeCell(only))
			}
		}
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(e.err, "%s, %s written\n", count(len(items), "definition"), count(len(w.Files), "file"))
	return nil
}

func (e *env) importFiles(c *cli.Context) error {
	if c.String("to") == "" {
		return usagef("into which folder?").withHint("fleet import %s --to infra", strings.Join(c.Args().Slice(), " "))
	}
	im := &folder.Import{Prefix: c.String("prefix")}
	for _, name := range c.Args().Slice() {
		b, err := e.readImported(name)
		if err != nil {
			return fleet.Errorf(fleet.Invalid, "%w", err)
		}
		im.File(name, b)
	}
	items := slices.DeleteFunc(im.Items(), func(item *folder.Item) bool {
		err := checkItem(item)
		if err != nil { // one of them would keep the whole folder from being applied
			im.Left = append(im.Left, err.Error())
		}
		return err != nil
	})
	for _, left := range im.Left {
		fmt.Fprintf(e.err, "left out: %s\n", escapeCell(left))
	}
	if err := errors.Join(im.Failed...); err != nil {
		return err
	}
	if len(items) == 0 {
		return fleet.Errorf(fleet.NotFound, "nothing to import in %s", strings.Join(c.Args().Slice(), ", "))
	}
	return e.writeFolder(c.String("to"), items, false, false)
}

func (e *env) readImported(name string) ([]byte, error) {
	src := e.in
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close() //nolint:errcheck // nothing is written
		src = f
	}
	b, err := io.ReadAll(io.LimitReader(src, folder.MaxImport+1))
	if err == nil && len(b) > folder.MaxImport {
		err = fmt.Errorf("%s is over the limit of %d MiB", name, folder.MaxImport>>20)
	}
	return b, err
}
