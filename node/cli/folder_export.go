package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

func (e *env) exportFolderCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "export", Category: categoryDaily, ArgsUsage: "DIR", Usage: "write what the fleet has into a folder",
		Description: `Writes the newest version of every definition except secrets. A definition stays
in the file that already has it. A file that matches the fleet is not touched, so
it keeps its comments.

Examples:
  fleet export infra/
  fleet export infra/ --prune-path /app --confirm && git -C infra diff

Exit codes: 0 done, 1 the request failed or you declined, 3 no quorum,
4 not allowed, 64 usage`,
		Flags: flags(pruneFlags("delete from the folder everything that the fleet does not have"), confirmFlag(), clientFlags(), timeoutFlag()),
	}, 1, 1, e.connected(e.exportFolder))
}

func (e *env) exportFolder(c *cli.Context, api *client.Client) error {
	prune, err := pruningOf(c)
	if err != nil {
		return err
	}
	f, err := folder.Open(c.Args().First())
	if err != nil {
		return err
	}
	var items []*folder.Item
	var pins []pin
	exported := map[string]bool{}
	for _, typ := range definition.Types {
		have, err := storedOf(c, api, typ.Name, true)
		if err != nil {
			return err
		}
		for _, name := range slices.Sorted(maps.Keys(have.newest)) {
			if v := have.newest[name]; !isSecret(v.Attributes) {
				item := &folder.Item{Type: typ.Name, Name: name, Content: v.Bytes(), Attributes: v.Attributes}
				items, pins, exported[item.Key()] = append(items, item), append(pins, have.pinOf(item)...), true
			}
		}
	}
	var remove []*folder.Item
	for _, item := range f.Items {
		switch {
		case exported[item.Key()]:
		case prune.covers(item.Name):
			remove = append(remove, item)
		default:
			fmt.Fprintf(e.err, "only the folder has %s (--prune removes it)\n", escapeCell(itemPlace(item)))
		}
	}
	remove = e.removable(f, remove)
	var removals []string
	for _, item := range remove {
		removals = append(removals, "- "+itemPlace(item))
	}
	if err := e.confirmPrune(c, removals, "from "+f.Dir); err != nil {
		return err
	}
	e.warnOfPins(pins)
	return e.writeFolder(f, items, remove)
}

func itemPlace(item *folder.Item) string {
	return fmt.Sprintf("%s %s in %s", strings.ToLower(item.Type), item.Name, item.File)
}

// removable drops, with a warning, the items that other folders may depend on.
func (e *env) removable(f *folder.Folder, items []*folder.Item) []*folder.Item {
	return slices.DeleteFunc(items, func(item *folder.Item) bool {
		shared := f.Shared(item)
		if shared {
			e.warningLines([]fleet.Warning{{
				Message: itemPlace(item) + " is not removed: a symbolic link leads to it, and other folders may use it",
				Remedy:  "if none does, remove it from " + f.Path(item.File),
			}})
		}
		return shared
	})
}

// writeFolder writes into a folder and says what it did.
func (e *env) writeFolder(f *folder.Folder, items, remove []*folder.Item) error {
	w, err := f.Write(items, remove)
	if w != nil {
		for _, file := range w.Files {
			fmt.Fprintln(e.out, escapeCell(f.Path(file)))
		}
		for _, file := range w.Removed {
			fmt.Fprintf(e.err, "removed %s\n", escapeCell(f.Path(file)))
		}
		for _, file := range w.Hidden {
			e.warningLines([]fleet.Warning{{
				Message: f.Path(file) + " is a hidden file: apply ignores it, and apply --prune deletes its definition",
				Remedy:  "use a name that does not start with a dot",
			}})
		}
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(e.err, "%s, %s written\n", count(len(items), "definition"), count(len(w.Files), "file"))
	return nil
}
