package bundlecmd

// This file implements "fleet bundle import". A bundle is a signed folder that carries updates into
// a fleet without internet access. Its packages become a snapshot, a fixed copy of repositories from
// which hosts are patched. Its advisories are vulnerability data, by operating system release.
//
// An import shows a progress line, which endProgress must clear before the result is printed.

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/bundles"
	"fleet/node/operator/cves"
	"fleet/node/operator/snapshots"
)

func bundleImportCommand(env *cmdenv.Env) *cli.Command {
	flags := []cli.Flag{
		opt.Name.Define("name the snapshot `NAME` (default: the bundle's date)"),
		opt.Label.Define("move the snapshot label `LABEL` to it; comma-separated"),
		cmdenv.Opt.DryRun.Define("verify and show what is new, but store nothing"),
		cmdenv.Opt.Yes.Define("do not ask before moving a label to another fleet's bundle", "y"),
	}

	return env.Leaf(&cli.Command{
		Name: "import", ArgsUsage: "DIR", Usage: "verify a bundle, and store it as a snapshot",
		Description: `Checks the signer, every file and the free disk space, and then copies the files to the
store hosts. It patches no hosts, and does not change DIR. To resume an import, or to
replace lost files, repeat the command. It also imports the bundle's vulnerability data.

The fleet must trust the bundle's key: see "fleet bundle signer put". By default, --store
and --max-age are those of the newest snapshot, or else the voters and 35d.

Example:
  fleet bundle import /media/disk --label staging` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(flags, storeFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.OneArg, cmdenv.Connected(bundleImport))
}

func bundleImport(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	o, endProgress, err := storeOptions(env, c)
	if err != nil {
		return err
	}
	if opt.Name.IsSet(c) {
		if err := checkNames(opt.Name.Get(c)); err != nil {
			return err
		}
	}
	if err := checkNames(opt.Label.Get(c)...); err != nil {
		return err
	}

	// If the bundle cannot be opened, importSnapshot tries again and reports the error.
	f, err := bundles.OpenTrusted(c.Context, api, c.Args().First())
	onlyAdvisories := err == nil && !f.HasSnapshot() && len(f.Summary().Advisories) > 0
	if onlyAdvisories {
		return importAdvisoryBundle(env, c, api, f, o, endProgress)
	}
	return importSnapshot(env, c, api, o, endProgress)
}

// importAdvisoryBundle imports a bundle that has vulnerability data but no packages. If only some of
// the data fails, it prints what was imported before it returns the error.
func importAdvisoryBundle(env *cmdenv.Env, c *cli.Context, api *client.Client,
	f *bundles.Folder, o snapshots.Options, endProgress func()) error {
	if opt.Label.IsSet(c) {
		return fleet.Errorf(fleet.Invalid, "%s has no packages, so there is no snapshot to label", f.Dir).
			WithHint("create the bundle with --request, or omit --label to import only its advisories")
	}

	releases, importErr := importAdvisories(env, c, api, f, o)
	endProgress()
	if len(releases) == 0 {
		return importErr
	}

	value := map[string]any{"Bundle": f.Summary(), "Advisories": releases}
	printErr := env.Print(c, cmdenv.Result{Value: value, Table: func(w io.Writer) {
		writeSummary(w, f.Dir, f.Summary())
		writeAdvisories(w, releases)
	}})
	return cmp.Or(printErr, importErr)
}

// importResult is the JSON output of "bundle import" for a bundle with packages.
type importResult struct {
	Snapshot snapshots.View  `json:"Snapshot"`
	Bundle   bundles.Summary `json:"Bundle"`
	New      []string        `json:"New"`
	Changed  bool            `json:"Changed"`

	Advisories []*cves.Data `json:"Advisories"`

	movedLabels []string // a line for each, for the table
}

// importSnapshot imports a bundle's packages, moves the labels, and imports any advisories. If only
// the advisories fail, it prints the result before it returns their error.
func importSnapshot(env *cmdenv.Env, c *cli.Context, api *client.Client, o snapshots.Options, endProgress func()) error {
	im, result, err := importPackages(env, c, api, o)
	if err != nil {
		endProgress()
		if im != nil {
			warn(env, im.Notes)
		}
		return err
	}

	advisoriesErr := addAdvisories(env, c, api, im, o, result)
	endProgress()
	warn(env, im.Notes)

	if err := printImport(env, c, im, result); err != nil {
		return err
	}
	return advisoriesErr
}

// addAdvisories imports any advisories that accompany a bundle's packages, and adds them to result.
func addAdvisories(env *cmdenv.Env, c *cli.Context, api *client.Client,
	im *bundles.Import, o snapshots.Options, result *importResult) error {
	if len(im.Bundle.Summary().Advisories) == 0 {
		return nil
	}

	releases, err := importAdvisories(env, c, api, im.Bundle, o)
	result.Advisories = releases // some may have been imported despite an error

	// Users import an earlier bundle again to replace a snapshot's lost files. The fleet may have
	// newer advisories by then, which is not an error.
	if errors.Is(err, cves.ErrOlder) {
		im.Notes = append(im.Notes, err.Error())
		return nil
	}
	return err
}

// importPackages checks a bundle and, unless this is a dry run, stores and labels its snapshot.
// Along with an error, it may return the import for its notes.
func importPackages(env *cmdenv.Env, c *cli.Context, api *client.Client, o snapshots.Options) (*bundles.Import, *importResult, error) {
	im, err := bundles.PlanImport(c.Context, api, c.Args().First(), opt.Name.Get(c), o)
	if err != nil {
		return im, nil, err
	}
	labels := opt.Label.Get(c)
	if err := im.CheckLabels(labels); err != nil {
		return im, nil, err
	}

	result := &importResult{Snapshot: im.View, Bundle: im.Bundle.Summary(), New: im.New, Advisories: []*cves.Data{}}
	if cmdenv.Opt.DryRun.Get(c) {
		return im, result, nil
	}

	if err := confirmLabels(env, c, im, labels); err != nil {
		return im, nil, err
	}
	result.Changed, err = im.Run(c.Context)
	if err != nil {
		return im, nil, err
	}
	result.movedLabels, err = im.MoveLabels(c.Context, labels)
	if err != nil {
		return im, nil, err
	}
	result.Snapshot = im.View // now with its copies and labels
	return im, result, nil
}

// confirmLabels asks at a terminal before labels move to another fleet's bundle. A script gets only the warning.
func confirmLabels(env *cmdenv.Env, c *cli.Context, im *bundles.Import, labels []string) error {
	if !im.ForOtherFleet || len(labels) == 0 || !env.InTTY {
		return nil
	}

	im.Progress("") // clear the progress line before the warnings
	warn(env, im.Notes)
	im.Notes = nil // so that they are not printed again after the import
	return env.ConfirmUnlessYes(c, "Move "+strings.Join(labels, ", ")+" to it?")
}

// maxNew is how many new packages an import lists, unless it is a dry run.
const maxNew = 20

func printImport(env *cmdenv.Env, c *cli.Context, im *bundles.Import, result *importResult) error {
	dryRun := cmdenv.Opt.DryRun.Get(c)
	return env.Print(c, cmdenv.Result{Value: result, Names: []string{im.Name}, Table: func(w io.Writer) {
		writeSummary(w, im.Bundle.Dir, result.Bundle)
		fmt.Fprintf(w, "\nnew packages: %d\n", len(im.New))
		for i, line := range im.New {
			if i == maxNew && !dryRun {
				fmt.Fprintf(w, "  and %d more; see: fleet snapshot show %s --packages\n", len(im.New)-i, im.Name)
				break
			}
			fmt.Fprintln(w, "  "+display.EscapeCell(line))
		}

		switch {
		case dryRun:
			fmt.Fprintln(w, "\nthe bundle is intact; nothing was stored")
		case result.Changed:
			fmt.Fprintln(w, "\n"+storedText(im.Storing, "imported"))
		default:
			fmt.Fprintln(w, "\n"+storedText(im.Storing, "unchanged"))
		}
		for _, line := range result.movedLabels {
			fmt.Fprintln(w, line)
		}
		writeAdvisories(w, result.Advisories)
	}})
}

// importAdvisories imports a bundle's vulnerability data and prints the warnings. It can return
// some releases together with an error.
func importAdvisories(env *cmdenv.Env, c *cli.Context, api *client.Client,
	f *bundles.Folder, o snapshots.Options) (releases []*cves.Data, _ error) {
	im := &cves.Import{Transfer: o.Transfer, MaxAgeDays: o.MaxAgeDays, DryRun: cmdenv.Opt.DryRun.Get(c)}
	paths, err := f.Advisories()
	if err == nil {
		releases, err = im.Run(c.Context, api, paths)
	}

	o.Progress("") // clear the progress line before the warnings
	warn(env, im.Notes)
	if err != nil {
		err = fmt.Errorf("cannot import all advisories: %w", err)
	}
	return append([]*cves.Data{}, releases...), err // never nil, so that JSON has [] and not null
}

func writeAdvisories(w io.Writer, releases []*cves.Data) {
	for _, d := range releases {
		newest := d.Newest.UTC().Format(time.DateOnly)
		fmt.Fprintf(w, "advisories for %s %s: %s until %s\n", d.Release, d.Result, display.Count(d.Records, "record"), newest)
	}
}
