package documentcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/folders"
	"fleet/node/spec/folder"
)

// "fleet export" is the reverse of "fleet apply": it writes the fleet's definitions to a folder.
// Pruning also removes the definitions that the fleet lacks from the folder.

// ExportFolderCommand returns "fleet export".
func ExportFolderCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "export", Category: cmdenv.CategoryDaily, ArgsUsage: "DIR", Usage: "export the fleet's definitions to a folder",
		Description: `Writes the newest version of every definition except secrets to DIR. A definition
stays in the file that already contains it. Files that match the fleet are not
rewritten, so they keep their comments. Roles, runbooks, windows, freezes, associations,
notifications, recording policies and identity providers are added only if you may
define them. Definitions that you cannot read are never pruned.

Labels are exported only to an existing file with "kind: labels". If it names no hosts,
it gets all of them.

Examples:
  fleet export infra/
  fleet export infra/ --prune-path /app --confirm && git -C infra diff

Exit codes: 0 success, 1 request failed or you declined, 3 no quorum,
4 permission denied, 5 skipped definitions of a newer release, 64 usage error`,
		Flags: cmdenv.Flags(pruneFlags("delete definitions from the folder that are not in the fleet"),
			confirmFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, cmdenv.Connected(exportFolder))
}

func exportFolder(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	prune, err := folders.NewScope(opt.Prune.Get(c), opt.PrunePath.Get(c))
	if err != nil {
		return err
	}
	x, err := folders.PlanExport(c.Context, api, c.Args().First(), prune)
	if err != nil {
		return err
	}

	for _, item := range x.Extra {
		fmt.Fprintf(env.Err, "%s exists only in the folder (--prune removes it)\n", display.EscapeCell(folders.Place(item)))
	}
	env.Notes(x.Notes)
	env.ReportUnreadable(x.Skipped)
	env.WarningLines(x.Warnings)

	removals := operator.Map(x.Remove, func(item *folder.Item) string { return "- " + folders.Place(item) })
	if err := confirmPrune(env, c, removals, "from "+x.Folder.Dir); err != nil {
		return err
	}
	env.WarningLines(x.PinWarnings)
	return writeFolder(env, x)
}

// writeFolder applies x to its folder and reports the changed files.
func writeFolder(env *cmdenv.Env, x *folders.Edit) error {
	f := x.Folder
	w, err := f.Write(x.Items, x.Remove)
	// Files that were written before a failure are reported too.
	if w != nil {
		for _, file := range w.Files {
			fmt.Fprintln(env.Out, display.EscapeCell(f.Path(file)))
		}
		for _, file := range w.Removed {
			fmt.Fprintf(env.Err, "removed %s\n", display.EscapeCell(f.Path(file)))
		}
		for _, file := range w.LostComments {
			env.WarningLines([]fleet.Warning{{Message: f.Path(file) + " has lost its comments", Remedy: "restore them from version control"}})
		}
		for _, file := range w.Hidden {
			env.WarningLines([]fleet.Warning{{
				Message: f.Path(file) + " is a hidden file: apply ignores it, and apply --prune deletes its definition",
				Remedy:  "use a name that does not start with a dot",
			}})
		}
	}

	if err != nil {
		return err
	}
	fmt.Fprintf(env.Err, "%s, %s written\n", display.Count(len(x.Items), "definition"), display.Count(len(w.Files), "file"))
	return nil
}
