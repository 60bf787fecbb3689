// Package packagecmd has the commands for software packages.
package packagecmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/packages"
	"fleet/node/operator/stores"
	"fleet/node/spec/distributor"
)

var opt = flagdef.Bind[struct {
	Version flagdef.String
}]()

// PackageCommand returns "fleet package".
func PackageCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.PackageType), "package show NAME", "package default NAME", "package rm NAME")
	return &cli.Command{
		Name: "package", Category: cmdenv.CategoryNouns, Usage: "store your own software for hosts to install, as in SSM Distributor",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "DIR", Usage: "store a version of a package",
				Description: `DIR has install.sh or install.ps1, and any other files to install. For different files on
each platform, it instead has a manifest.json in the format of SSM Distributor, and the zip
archives that it lists. Only archives that the voters lack are uploaded.

Hosts install a package with the document AWS-ConfigureAWSPackage, and run its scripts as
root. Associations that name no version roll out the new one.

For packages from apt or dnf repositories, use the document Fleet-Package instead.

Examples:
  fleet package put ./my-agent --version 1.0.1
  fleet run --all --document AWS-ConfigureAWSPackage action=Install name=my-agent` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{
					defverbs.Opt.Name.Define("the package's `NAME` (default: the name of DIR)"),
					opt.Version.Define("the `VERSION` of a folder without a manifest (default: a checksum of its content)"),
				}, cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(put))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the stored packages",
				Description: `Shows the default version of each package.

Examples:
  fleet package ls
  fleet query 'SELECT node, Name, Version, Status FROM component'    what hosts have installed` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(ls)),
			env.Leaf(&cli.Command{
				Name: "show", ArgsUsage: "NAME", Usage: "list the versions of a package, and the platforms of each",
				Description: "Example:\n  fleet package show my-agent" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.OneArg, cmdenv.Connected(show)),
			env.Leaf(&cli.Command{
				Name: "default", ArgsUsage: "NAME VERSION", Usage: "choose the version that hosts install if none is specified",
				Description: `VERSION is the version in a manifest, or "latest" to always use the one stored last.

Examples:
  fleet package default my-agent 1.0.1
  fleet package default my-agent latest` + cmdenv.RequestExits, Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ExactArgs(2), cmdenv.Connected(setDefault)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete packages and all their versions",
				Description: `Hosts keep what they have installed, and can still uninstall it. Windows and associations
that install the package fail from now on.

Example:
  fleet package rm my-agent` + cmdenv.RequestExits, Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.Connected(rm)),
		},
	}
}

func setDefault(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	changed, err := packages.SetDefault(c.Context, api, c.Args().Get(0), c.Args().Get(1))
	return defverbs.NoteIfUnchanged(env, changed, err)
}

func rm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	return defverbs.DefinitionRm(env, c, api, &defverbs.Noun{Type: fleet.PackageType})
}

// readFolder returns the package in a folder. A plain folder has an install script instead of a
// manifest, so only it can take its version from --version.
func readFolder(dir, version string) (packages.Source, error) {
	if packages.IsPlain(dir) {
		return packages.PlainFolder(dir, version)
	}

	source, err := packages.Folder(dir)
	if err == nil && version != "" {
		return source, operator.Usagef("--version cannot be used with %s, which has its own version", distributor.ManifestName)
	}
	return source, err
}

// put uploads the archives in a folder, and stores them as a version of a package.
func put(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	source, err := readFolder(c.Args().First(), opt.Version.Get(c))
	if err != nil {
		return err
	}
	source.Name = cmdenv.FirstOf(defverbs.Opt.Name.Get(c), source.Name)

	upload, stored, err := putWithProgress(c.Context, env, api, source)
	if err != nil {
		return err
	}
	env.QueryWarnings(upload.Notes...)

	all, err := packages.Versions(c.Context, api, source.Name)
	if err != nil {
		return err
	}
	noteOtherVersions(env, all, stored, upload)

	isOtherVersion := func(v packages.Version) bool { return v.Number != stored.Version }
	if err := printVersions(env, c, slices.DeleteFunc(all, isOtherVersion)); err != nil {
		return err
	}

	// Uploading archives that the voters lacked is a change, even if the version already existed.
	changed := !stored.Unchanged || upload.Restored
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

// noteOtherVersions reports if another version remains the default after a put, or has expired.
//
// A version has a name, such as 1.0.1 (v.Version and upload.Version), and a sequence number that
// the fleet assigns (v.Number and stored.Version).
func noteOtherVersions(env *cmdenv.Env, all []packages.Version, stored definitions.PutResult, upload *packages.Uploaded) {
	for _, v := range all {
		// A package keeps MaxVersions versions, so each new one displaces one old one.
		displacedNow := !stored.Unchanged && v.Number+distributor.MaxVersions == stored.Version
		switch {
		case v.Default && v.Number != stored.Version:
			env.Say(fmt.Sprintf("the default version remains %s; change it with: fleet package default %s %s", v.Version, v.Name, upload.Version))
		case v.Status == packages.Expired && displacedNow:
			env.Say(fmt.Sprintf("version %s has expired: a package keeps its newest %d versions", v.Version, distributor.MaxVersions))
		}
	}
}

// putWithProgress calls packages.Put, and shows the progress of the upload.
func putWithProgress(ctx context.Context, env *cmdenv.Env, api *client.Client,
	source packages.Source) (*packages.Uploaded, definitions.PutResult, error) {
	progress, stopProgress := env.Progress()
	defer stopProgress()

	// The review runs after the upload, and may print warnings, so erase the progress line first.
	review := func(ctx context.Context, api *client.Client, changes []fleet.ProposedChange) error {
		stopProgress()
		return env.WarnOfConsequences(ctx, api, changes)
	}
	transfer := stores.Transfer{Dial: env.Dial, Now: env.Now, Progress: progress}
	return packages.Put(client.WithReviewer(ctx, review), api, source, transfer)
}

func ls(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := packages.List(c.Context, api)
	if err != nil {
		return err
	}
	return printVersions(env, c, all)
}

func printVersions(env *cmdenv.Env, c *cli.Context, all []packages.Version) error {
	t := display.NewTable("NAME", "VERSION", "SIZE", "STATUS", "CHANGED", "BY")
	for _, v := range all {
		t.Add(v.Name, v.Version, operator.Size(uint64(v.Size)), v.Status, display.Date(v.Modified), string(v.Operator))
	}
	names := operator.Map(all, func(v packages.Version) string { return v.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Packages": all}, Names: names, Table: t.Write})
}

func show(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := packages.Versions(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	slices.Reverse(all)

	names := operator.Map(all, func(v packages.Version) string { return v.Version })
	table := func(w io.Writer) { writeVersionDetails(w, all) }
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Versions": all}, Names: names, Table: table})
}

func writeVersionDetails(w io.Writer, all []packages.Version) {
	t := display.NewTable("VERSION", "DEFAULT", "SIZE", "STATUS", "CHANGED", "BY", "PLATFORMS")
	for _, v := range all {
		var isDefault string
		if v.Default {
			isDefault = "yes"
		}
		size := operator.Size(uint64(v.Size))
		platforms := operator.Map(v.Manifest.Platforms(), distributor.Platform.String)
		t.Add(v.Version, isDefault, size, v.Status, display.Date(v.Modified), string(v.Operator), display.JoinNonEmpty(" ", platforms...))
	}
	t.Write(w)
}
