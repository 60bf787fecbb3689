package commandcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

func exportCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name:      "export",
		ArgsUsage: "COMMAND FILE",
		Usage:     "export a command and its stored output to files",
		Description: `Writes the command to FILE, which must not exist. For json and csv, - is stdout.

json  {Command, Invocations}, each with its full output: as text, or as base64
      in Bytes if it is not UTF-8.
csv   one row per host. Cells that a spreadsheet could treat as formulas start
      with a single quote; control characters are escaped.
dir   a directory with the statuses in index.json, and each host's exact output
      in NAME.out and, if it wrote to stderr, NAME.err.

Only the owner can read the files. An unfinished command is exported with its results
so far.

` + commandArgHelp + `

Examples:
  fleet command export 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b out.json
  fleet command export 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b -o csv - > out.csv
  fleet command export 6d5f0c9e-2b1f-4d39-9f2e-6a1c4f6f1d0b -o dir ./out

Exit codes: 0 success, 1 request failed, 2 output unreadable, or binary and altered,
3 no quorum, 4 permission denied, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Format.Define("output `FORM`: json, csv or dir (default: from the extension of FILE, otherwise dir)", "o"),
		}, cmdenv.ClientFlags(), cmdenv.WaitFlag()),
	}, cmdenv.ExactArgs(2), export)
}

// formOfPath returns the export format that a path's extension implies.
func formOfPath(path string) string {
	switch filepath.Ext(path) {
	case ".json":
		return cmdenv.FormJSON
	case ".csv":
		return cmdenv.FormCSV
	}
	return cmdenv.FormDir
}

func export(env *cmdenv.Env, c *cli.Context) error {
	if err := run.CheckID(c.Args().First()); err != nil {
		return err
	}

	path := c.Args().Get(1)
	form := cmp.Or(opt.Format.Get(c), formOfPath(path))
	switch {
	case !slices.Contains([]string{cmdenv.FormJSON, cmdenv.FormCSV, cmdenv.FormDir}, form):
		return cmdenv.UnknownValue("--format", form, "json", "csv", "dir")
	case form == cmdenv.FormDir && path == "-":
		return cmdenv.Usagef("cannot write a directory to stdout").WithHint("use -o json or -o csv")
	}
	if _, err := os.Lstat(path); path != "-" && !errors.Is(err, fs.ErrNotExist) {
		return fleet.Errorf(fleet.Conflict, "%s already exists", path).WithHint("choose a new path; export never overwrites")
	}

	api, id, end, err := resolveCommand(env, c)
	if err != nil {
		return err
	}
	defer end()

	detail, err := run.Describe(c.Context, api, id)
	if err != nil {
		return err
	}
	answers, err := run.Present(c.Context, api, id)
	if err != nil {
		return err
	}

	x := &remoterun.Exporter{Env: env, C: c, API: api, Detail: detail, Answers: answers}
	if form == cmdenv.FormDir {
		err = x.Directory(path)
	} else {
		err = x.File(path, form)
	}
	if err != nil {
		return err
	}

	if path != "-" {
		fmt.Fprintf(env.Err, "%s: %s of %d\n", path, display.Count(len(answers.Final), "host"), answers.Counts.TargetCount)
	}
	if x.Incomplete {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	if x.Masked {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}
