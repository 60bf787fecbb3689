package bundlecmd

// A bundle is a signed folder that carries updates into a fleet without internet access. In that
// fleet, "bundle request" lists what the hosts need. On a connected machine, "bundle create" downloads
// it. Back in the fleet, "bundle import" verifies and stores it (see bundleimport.go).

import (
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
	"fleet/node/operator/snapshots"
	"fleet/node/spec/exportspec"
)

const localExits = "\n\nExit codes: 0 success, 1 failure, 64 usage error"

// BundleCommand returns "fleet bundle".
func BundleCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.SnapshotLabelType), "bundle import LABEL")

	subcommands := []*cli.Command{
		bundleRequestCommand(env),
		bundleCreateCommand(env),
		bundleImportCommand(env),
		bundleExtractCommand(env),
		bundleKeyCommand(env),
		signerCommand(env),
	}
	return &cli.Command{
		Name: "bundle", Aliases: []string{"bundles"}, Category: cmdenv.CategoryNouns, Usage: "move updates and evidence across an air gap",
		Subcommands: append(subcommands, evidenceCommands(env)...),
	}
}

func bundleKeyCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "key", ArgsUsage: "FILE", Usage: "create a signing key if needed, and print its public key",
		Description: "FILE contains the private key. Do not store it on the same disk as a bundle.\n\nExample:\n  fleet bundle key carrier.key" + localExits,
	}, cmdenv.OneArg, bundleKey)
}

func bundleKey(env *cmdenv.Env, c *cli.Context) error {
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

func bundleRequestCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "request", Usage: "describe what the hosts need, for \"fleet bundle create\"",
		Description: `Run this in the air-gapped fleet. The request lists the hosts' repositories, repository
keys and installed packages, and the fleet's baselines and stored files. It contains no
host names or passwords, but review it if your repository URLs are confidential. By
default, it covers all hosts.

Example:
  fleet bundle request --all > room.req` + someExits,
		Flags: cmdenv.Flags(cmdenv.SelectFlags(), cmdenv.ClientFlags()),
	}, cmdenv.NoArgs, cmdenv.Connected(bundleRequest))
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
			if line := "  " + s.Product() + "  " + exportspec.WithoutCredentials(url); !seen[line] {
				seen[line] = true
				env.Say(line)
			}
		}
	}

	for _, server := range request.ServersWithTokens() {
		env.Say("warning: a URL on " + server + " seems to contain a token; if it does, protect the request like a password")
	}
}

func bundleCreateCommand(env *cmdenv.Env) *cli.Command {
	flags := []cli.Flag{
		opt.Request.Define("download the updates for the request in `FILE`"),
		keyFlag(),
		opt.After.Define("omit the files of the bundle in `DIR`, which must be imported first; repeatable"),
		opt.Full.Define("include the files that the fleet already has"),
		opt.Folder.Define("include the definitions in `DIR`"),
		opt.Binary.Define("include the fleet binary `FILE`; repeatable"),
		opt.Advisories.Define("include the vulnerability data in `FILE`, a folder or a URL, as for fleet cve import; repeatable"),
	}

	return env.Leaf(&cli.Command{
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
		Flags: cmdenv.Flags(flags, exportFlags(), cmdenv.OutputFlag()),
	}, cmdenv.OneArg, cmdenv.WithFormatCheck(bundleCreate))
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
	hasPackageFlags := flagdef.AnySet(c, opt.Add, opt.Allow, opt.KnownOnly, opt.Mirror, opt.Skip, opt.After, opt.Full)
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
	warn(env, notes) // a failed attempt can have notes too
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
	err = exportAfterAsking(env, c, o.ExportOptions, endProgress, attempt)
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

func bundleExtractCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "extract", ArgsUsage: "DIR DIRECTORY", Usage: "verify and extract a bundle's definitions and binaries",
		Description: `Copies them from the bundle in DIR to DIRECTORY, which must not contain other files. The
fleet must trust the bundle's key. Nothing is applied or installed.

Example:
  fleet bundle extract /media/disk dec
  fleet diff dec/definitions` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.ExactArgs(2), cmdenv.Connected(bundleExtract))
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
