package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/folder"
)

func (e *env) applyCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "apply", Category: categoryDaily, ArgsUsage: "DIR", Usage: "make the fleet have what a folder says",
		Description: `A folder holds documents, parameters, grants, rules and baselines (docs/folder.md).
Only what differs gets a new version, so you can repeat the command, also after
an interruption. "fleet diff DIR" shows the changes without making them.

Pruning deletes definitions with all their versions. Limit it with --prune-path,
and add --confirm to review the list first. Secrets are never pruned.

Examples:
  fleet apply infra/
  fleet apply infra/ --prune-path /app --confirm

Exit codes: 0 the fleet has what the folder says, 1 the request failed or you
declined, 3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags(pruneFlags("delete everything that only the fleet has, of the types that the folder has"), confirmFlag(),
			outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, 1, e.apply)
}

func (e *env) diffCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "diff", Category: categoryDaily, ArgsUsage: "DIR", Usage: "show what \"fleet apply\" would change",
		Description: `Examples:
  fleet diff infra/
  fleet diff infra/ --prune-path /app -o name

Exit codes: 0 no difference, 1 there are differences, 2 the request failed,
3 no quorum, 4 not allowed, 64 usage`,
		Flags: flags(pruneFlags("include what apply --prune would delete"), outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, 1, func(c *cli.Context) error { return e.troubled(e.diff(c)) })
}

// openFolder reads the folder that is named and compares it with the fleet.
func (e *env) openFolder(c *cli.Context, contents bool) (*client.Client, *comparison, error) {
	if err := checkForm(c); err != nil {
		return nil, nil, err
	}
	prune, err := pruningOf(c)
	if err != nil {
		return nil, nil, err
	}
	items, err := readFolder(c.Args().First())
	if err != nil {
		return nil, nil, err
	}
	api, err := e.connect(c)
	if err != nil {
		return nil, nil, err
	}
	found, err := compareFolder(c, api, items, prune, contents)
	if err != nil {
		api.Close()
	}
	return api, found, err
}

func (e *env) apply(c *cli.Context) error {
	api, found, err := e.openFolder(c, false)
	if err != nil {
		return err
	}
	defer api.Close()
	var wrong []error
	var removals []string
	changes := found.changes
	for _, f := range changes {
		if f.Change == removed {
			removals = append(removals, f.line())
		}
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
	if err := e.confirmPrune(c, removals, "from the fleet, with all versions"); err != nil {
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
	return e.printChanges(c, found, func(w io.Writer, f *folderChange) { fmt.Fprintln(w, escapeCell(f.line())) })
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

func (e *env) printChanges(c *cli.Context, found *comparison, show func(w io.Writer, f *folderChange)) error {
	changes, names := found.changes, []string{}
	for _, f := range changes {
		names = append(names, f.Name)
	}
	err := e.print(c, result{value: struct {
		Changes []folderChange `json:"Changes"`
		Pinned  []pin          `json:"Pinned,omitempty"`
	}{append([]folderChange{}, changes...), found.pins}, names: names, table: func(w io.Writer) {
		for i := range changes {
			show(w, &changes[i])
		}
	}})
	total := count(len(changes), "change")
	if len(changes) == 0 {
		total = "no changes"
	}
	if len(found.pins) > 0 {
		total += "; " + count(len(found.pins), "definition") + " pinned to another version"
	}
	if found.extra > 0 {
		total += "; only the fleet has " + count(found.extra, "definition") + " more"
		if !c.IsSet(prunePathFlag) {
			total += " (to delete: --prune-path PATH or --prune, with --confirm)"
		}
	}
	fmt.Fprintln(e.err, total)
	e.warnOfPins(found.pins)
	e.warnOfSpared(found.spared)
	return err
}

func (e *env) diff(c *cli.Context) error {
	api, found, err := e.openFolder(c, true)
	if err != nil {
		return err
	}
	defer api.Close()
	err = e.printChanges(c, found, func(w io.Writer, f *folderChange) {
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
	if err == nil && len(found.changes) > 0 {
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
