package bundlecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/bundles"
	"fleet/node/operator/cves"
	"fleet/node/operator/snapshots"
	"fleet/node/spec/exportspec"
)

const localExits = "\n\nExit codes: 0 success, 1 failure, 64 usage error"

// BundleCommand returns "fleet bundle".
func BundleCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.SnapshotLabelType), "bundle import LABEL")

	return &cli.Command{
		Name: "bundle", Aliases: []string{"bundles"}, Category: cmdenv.CategoryNouns, Usage: "move updates and evidence across an air gap",
		Subcommands: append([]*cli.Command{
			env.Leaf(&cli.Command{
				Name: "request", Usage: "describe what the hosts need, for \"fleet bundle create\"",
				Description: `Run this in the air-gapped fleet. The request lists the hosts' repositories, repository
keys and installed packages, and the fleet's baselines and stored files. It contains no
host names or passwords, but review it if your repository URLs are confidential. By
default, it covers all hosts.

Example:
  fleet bundle request --all > room.req` + someExits,
				Flags: cmdenv.Flags(cmdenv.SelectFlags(), cmdenv.ClientFlags()),
			}, 0, 0, cmdenv.Connected(bundleRequest)),
			env.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "DIR", Usage: "create a signed bundle on a connected machine",
				Description: `Downloads the indexes and updates for a request from "fleet bundle request". It uses this
machine's apt or dnf, with its proxies and credentials; dnf requires root. The machine
does not have to be in a fleet.

By default, the bundle omits files that the air-gapped fleet already has. It replaces any
earlier bundle in DIR. To resume an interrupted download, repeat the command.

Examples:
  fleet bundle create /media/disk --request room.req --key carrier.key --add nginx
  fleet bundle create /media/disk --key carrier.key --folder config --binary ./fleet

Exit codes: 0 success, 1 failure, 2 created, but some repositories, packages, keys or
advisories need attention, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Request.Define("download the updates for the request in `FILE`"), keyFlag(),
					opt.After.Define("omit the files of the bundle in `DIR`, which must be imported first; repeatable"),
					opt.Full.Define("include the files that the fleet already has"),
					opt.Folder.Define("include the definitions in `DIR`"),
					opt.Binary.Define("include the fleet binary `FILE`; repeatable"),
					opt.Advisories.Define("include the vulnerability data in `FILE`, a folder or a URL, as for fleet cve import; repeatable"),
				}, exportFlags(), cmdenv.OutputFlag()),
			}, 1, 1, cmdenv.WithFormatCheck(bundleCreate)),
			env.Leaf(&cli.Command{
				Name: "import", ArgsUsage: "DIR", Usage: "verify a bundle, and store it as a snapshot",
				Description: `Checks the signer, every file and the free disk space, and then copies the files to the
store hosts. It patches no hosts, and does not change DIR. To resume an import, or to
replace lost files, repeat the command. It also imports the bundle's vulnerability data.

The fleet must trust the bundle's key: see "fleet bundle signer put". By default, --store
and --max-age are those of the newest snapshot, or else the voters and 35d.

Example:
  fleet bundle import /media/disk --label staging` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.Name.Define("name the snapshot `NAME` (default: the bundle's date)"),
					opt.Label.Define("move the snapshot label `LABEL` to it; comma-separated"),
					cmdenv.Opt.DryRun.Define("verify and show what is new, but store nothing"),
				}, storeFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, 1, 1, cmdenv.Connected(bundleImport)),
			env.Leaf(&cli.Command{
				Name: "extract", ArgsUsage: "DIR DIRECTORY", Usage: "verify and extract a bundle's definitions and binaries",
				Description: `Copies them from the bundle in DIR to DIRECTORY, which must not contain other files. The
fleet must trust the bundle's key. Nothing is applied or installed.

Example:
  fleet bundle extract /media/disk dec
  fleet diff dec/definitions` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, 2, 2, cmdenv.Connected(bundleExtract)),
			env.Leaf(&cli.Command{
				Name: "key", ArgsUsage: "FILE", Usage: "create a signing key if needed, and print its public key",
				Description: "FILE contains the private key. Do not store it on the same disk as a bundle.\n\nExample:\n  fleet bundle key carrier.key" + localExits,
			}, 1, 1, func(env *cmdenv.Env, c *cli.Context) error {
				const createIfMissing = true
				key, created, err := bundles.Key(c.Args().First(), createIfMissing)
				if err != nil {
					return err
				}
				if created {
					env.Say("created " + c.Args().First())
				}
				_, err = fmt.Fprintln(env.Out, key.Public().Text())
				return err
			}),
			signerCommand(env),
		}, evidenceCommands(env)...),
	}
}

func keyFlag() cli.Flag { return opt.Key.Define("sign with the key in `FILE`; see fleet bundle key") }

// signingKey reads --key. It warns if the key is in the folder that the command writes to.
func signingKey(env *cmdenv.Env, c *cli.Context) (key identity.PrivateKey, err error) {
	if opt.Key.Get(c) == "" {
		return key, cmdenv.Usagef("--key is required").WithHint("create one with: fleet bundle key FILE")
	}
	if dir := c.Args().First(); bundles.KeyIsInside(dir, opt.Key.Get(c)) {
		env.Say("warning: the signing key is inside " + dir + ", so anyone who handles the disk can sign with it; keep it elsewhere")
	}

	const createIfMissing = false
	key, _, err = bundles.Key(opt.Key.Get(c), createIfMissing)
	return key, err
}

func bundleRequest(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if env.OutTTY {
		return cmdenv.Usagef("the request is a large file").WithHint("redirect it: fleet bundle request --all > room.req")
	}
	request, err := collect(env, c, api)
	if err != nil {
		return err
	}
	if _, err := env.Out.Write(request.Encode()); err != nil {
		return err
	}
	describeRequest(env, request)
	return exitFor(request)
}

// describeRequest shows what a request reveals, so that the user can review it before it crosses the air gap.
func describeRequest(env *cmdenv.Env, request *snapshots.Collected) {
	env.Say("the request describes " + display.Count(request.Hosts, "host") + ", and names these repositories:")
	seen := map[string]bool{}
	for _, s := range request.Systems {
		for _, url := range s.URLs() {
			if line := "  " + s.Product() + "  " + url; !seen[line] {
				seen[line] = true
				env.Say(line)
			}
		}
	}

	for _, server := range request.ServersWithTokens() {
		env.Say("warning: a URL on " + server + " seems to contain a token; if it does, protect the request and its bundles like a password")
	}
}

func bundleCreate(env *cmdenv.Env, c *cli.Context) (err error) {
	o := bundles.CreateOptions{
		Request:    opt.Request.Get(c),
		After:      opt.After.Get(c),
		Full:       opt.Full.Get(c),
		Folder:     opt.Folder.Get(c),
		Binaries:   opt.Binary.Get(c),
		Now:        env.Now(),
		Advisories: opt.Advisories.Get(c),
	}
	o.ExportOptions, err = exportOptions(c)
	if err != nil {
		return err
	}

	// A bundle of only definitions, binaries or advisories needs no request.
	hasOtherFiles := o.Folder != "" || len(o.Binaries) > 0 || len(o.Advisories) > 0
	hasPackageFlags := flagdef.AnySet(c, opt.Add, opt.Allow, opt.KnownOnly, opt.Mirror, opt.Skip, opt.WithUndo, opt.After, opt.Full)
	needsRequest := hasPackageFlags || !hasOtherFiles
	switch {
	case needsRequest && o.Request == "":
		return cmdenv.Usagef("--request is required").WithHint("in the air-gapped fleet, run: fleet bundle request --all > room.req")
	case o.Full && len(o.After) > 0:
		return cmdenv.Usagef("--full cannot be used with --after")
	}
	if o.Key, err = signingKey(env, c); err != nil {
		return err
	}

	f, notes, err := createWithProgress(env, c, o)
	warn(env, notes)
	if err != nil {
		return err
	}

	if err := printBundle(env, c, f); err != nil {
		return err
	}
	if f.Incomplete {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// createWithProgress creates a bundle. If the user has to approve unfamiliar repositories, that takes
// a second attempt. It returns the notes of the last attempt, even with an error.
func createWithProgress(env *cmdenv.Env, c *cli.Context, o bundles.CreateOptions) (f *bundles.Folder, notes []string, err error) {
	progress, endProgress := env.Progress()
	defer endProgress()
	o.Progress = progress

	attempt := func(export exportspec.ExportOptions) (createErr error) {
		o.ExportOptions = export
		f, notes, createErr = bundles.Create(c.Context, c.Args().First(), o)
		return createErr
	}
	err = exportAfterAsking(env, o.ExportOptions, endProgress, attempt)
	return f, notes, err
}

func printBundle(env *cmdenv.Env, c *cli.Context, f *bundles.Folder) error {
	s := f.Summary()
	return env.Print(c, cmdenv.Result{Value: s, Names: []string{f.Dir}, Table: func(w io.Writer) { writeSummary(w, f.Dir, s) }})
}

func writeSummary(w io.Writer, dir string, s bundles.Summary) {
	packages := fmt.Sprint(s.Packages)
	continuesEarlier := len(s.Needs) > 0
	if continuesEarlier {
		packages += fmt.Sprintf(", of which %d are on this disk", s.Carried)
	}

	pairs := []string{
		"bundle", dir,
		"created", s.Created.Format(time.RFC3339),
		"signer", s.Signer,
		"size", size(s.Size),
		"packages", packages,
	}
	if continuesEarlier {
		pairs = append(pairs, "continues", strings.Join(s.Needs, ", "))
	}
	if len(s.Advisories) > 0 {
		pairs = append(pairs, "advisories", strings.Join(s.Advisories, " "))
	}
	if len(s.Extras) > 0 {
		pairs = append(pairs, "other files", fmt.Sprintf("%d; get them with: fleet bundle extract", len(s.Extras)))
	}
	display.WriteProperties(w, pairs...)
}

// maxNew is how many new packages an import lists, unless it is a dry run.
const maxNew = 20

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
	im, result, err := importPackages(c, api, o)
	if err != nil {
		endProgress()
		if im != nil {
			warn(env, im.Notes)
		}
		return err
	}

	var advisoriesErr error
	if len(im.Bundle.Summary().Advisories) > 0 {
		result.Advisories, advisoriesErr = importAdvisories(env, c, api, im.Bundle, o)
		// Users import an earlier bundle again to replace a snapshot's lost files. The fleet may have
		// newer advisories by then, which is not an error.
		if errors.Is(advisoriesErr, cves.ErrOlder) {
			im.Notes = append(im.Notes, advisoriesErr.Error())
			advisoriesErr = nil
		}
	}
	endProgress()
	warn(env, im.Notes)

	if err := printImport(env, c, im, result); err != nil {
		return err
	}
	return advisoriesErr
}

// importPackages checks a bundle and, unless this is a dry run, stores and labels its snapshot.
// Along with an error, it may return the import for its notes.
func importPackages(c *cli.Context, api *client.Client, o snapshots.Options) (*bundles.Import, *importResult, error) {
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

func bundleExtract(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	f, err := bundles.OpenTrusted(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}

	paths, err := f.Extract(filepath.Clean(c.Args().Get(1)))
	if err != nil {
		return err
	}
	for _, path := range paths {
		fmt.Fprintln(env.Out, display.EscapeCell(path))
	}
	return nil
}
