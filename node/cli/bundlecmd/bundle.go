package bundlecmd

import (
	"cmp"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/kit"
	"fleet/node/identity"
	"fleet/node/operator/bundles"
	"fleet/node/operator/snapshots"
)

const localExits = "\n\nExit codes: 0 success, 1 failure, 64 usage error"

// BundleCommand returns "fleet bundle".
func (e *CLI) BundleCommand() *cli.Command {
	return &cli.Command{
		Name: "bundle", Aliases: []string{"bundles"}, Category: kit.CategoryNouns, Usage: "carry updates into an air-gapped room, and evidence out",
		Subcommands: append([]*cli.Command{
			kit.Leaf(&cli.Command{
				Name: "request", Usage: "describe what the hosts need, for \"fleet bundle create\"",
				Description: `Prints the hosts' repositories, public keys and installed packages, the baselines, and
the files that the fleet has. It has no host names or passwords; review it if your
repositories' addresses are secret. Without a selection, it describes all hosts.

Example:
  fleet bundle request --all > room.req` + someExits,
				Flags: kit.Flags(kit.SelectFlags(), kit.ClientFlags()),
			}, 0, 0, e.Connected(e.bundleRequest)),
			kit.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "DIR", Usage: "download what a room needs, on a connected machine",
				Description: `Uses this machine's apt or dnf, with its proxies and credentials, to get the indexes
and updates that the request needs. The machine need not be in a fleet. dnf requires
root. To resume, repeat the command. It replaces an earlier bundle in DIR.

Examples:
  fleet bundle create /media/disk --request room.req --key carrier.key --add nginx
  fleet bundle create /media/disk --key carrier.key --folder config --binary ./fleet` + localExits,
				Flags: kit.Flags([]cli.Flag{
					opt.Request.Define("get what the request in `FILE` needs"), keyFlag(),
					opt.After.Define("leave out the files of the bundle in `DIR`, which the room imports first; can be repeated"),
					opt.Full.Define("also carry the files that the room has"),
					opt.Folder.Define("carry the definitions in `DIR`"),
					opt.Binary.Define("carry the fleet binary `FILE`; can be repeated"),
				}, exportFlags(), kit.OutputFlag()),
			}, 1, 1, kit.FormChecked(e.bundleCreate)),
			kit.Leaf(&cli.Command{
				Name: "import", ArgsUsage: "DIR", Usage: "verify a bundle, and store it as a snapshot",
				Description: `Checks the signer, every file and the free space, and then stores the snapshot on its
store hosts. No host is patched, and DIR is not changed. To resume, or to replace lost
files, repeat the command.

Example:
  fleet bundle import /media/disk --name dec` + kit.RequestExits,
				Flags: kit.Flags([]cli.Flag{
					opt.Name.Define("call the snapshot `NAME` (default: the bundle's date)"), kit.Opt.DryRun.Define("verify and show what is new, but store nothing"),
				}, storeFlags(inherited), kit.OutputFlag(), kit.ClientFlags()),
			}, 1, 1, e.Connected(e.bundleImport)),
			kit.Leaf(&cli.Command{
				Name: "extract", ArgsUsage: "DIR DIRECTORY", Usage: "verify a bundle's definitions and binaries, and copy them to a new folder",
				Description: "Example:\n  fleet bundle extract /media/disk dec\n  fleet diff dec/definitions" + kit.RequestExits, Flags: kit.Flags(kit.ClientFlags(), kit.TimeoutFlag()),
			}, 2, 2, e.Connected(e.bundleExtract)),
			kit.Leaf(&cli.Command{
				Name: "key", ArgsUsage: "FILE", Usage: "create a signing key if needed, and print its public key",
				Description: "Keep the file off the disks that you carry.\n\nExample:\n  fleet bundle key carrier.key" + localExits,
			}, 1, 1, func(c *cli.Context) error {
				key, created, err := bundles.Key(c.Args().First(), true)
				if err != nil {
					return err
				} else if created {
					e.Say("created " + c.Args().First())
				}
				_, err = fmt.Fprintln(e.Out, key.Public().Text())
				return err
			}),
			e.signerCommand(),
		}, e.evidenceCommands()...),
	}
}

func keyFlag() cli.Flag { return opt.Key.Define("sign with the key in `FILE`; see fleet bundle key") }

func signingKey(c *cli.Context) (key identity.PrivateKey, err error) {
	if opt.Key.Get(c) == "" {
		return key, kit.Usagef("--key is required").WithHint("create one with: fleet bundle key FILE")
	}
	key, _, err = bundles.Key(opt.Key.Get(c), false)
	return key, err
}

func (e *CLI) bundleRequest(c *cli.Context, api *client.Client) error {
	if e.OutTTY {
		return kit.Usagef("the request is a large file").WithHint("redirect it: fleet bundle request --all > room.req")
	}
	request, err := e.collect(c, api)
	if err != nil {
		return err
	}
	if _, err := e.Out.Write(request.Encode()); err != nil {
		return err
	}
	e.Say("the request describes " + kit.Count(request.Hosts, "host") + ", and names these repositories:")
	seen := map[string]bool{}
	for _, s := range request.Systems {
		for _, url := range s.URLs() {
			if line := "  " + s.Product() + "  " + url; !seen[line] {
				seen[line] = true
				e.Say(line)
			}
		}
	}
	return exitFor(request)
}

func (e *CLI) bundleCreate(c *cli.Context) (err error) {
	o := bundles.CreateOptions{
		Request: opt.Request.Get(c), After: opt.After.Get(c), Full: opt.Full.Get(c), Folder: opt.Folder.Get(c), Binaries: opt.Binary.Get(c), Now: e.Now(),
	}
	switch o.ExportOptions, err = exportOptions(c); {
	case err != nil:
		return err
	case o.Request == "" && (o.Folder == "" && len(o.Binaries) == 0 || kit.AnySet(c, opt.Add, opt.Mirror, opt.Skip, opt.WithUndo, opt.After, opt.Full)):
		return kit.Usagef("--request is required").WithHint("in the room, run: fleet bundle request --all > room.req")
	case o.Full && len(o.After) > 0:
		return kit.Usagef("--full cannot be used with --after")
	}
	if o.Key, err = signingKey(c); err != nil {
		return err
	}
	var done func()
	o.Progress, done = e.progress()
	f, notes, err := bundles.Create(c.Context, c.Args().First(), o)
	done()
	if e.warn(notes); err != nil {
		return err
	}
	return e.printBundle(c, f)
}

func (e *CLI) printBundle(c *cli.Context, f *bundles.Folder) error {
	s := f.Summary()
	return e.Print(c, kit.Result{Value: s, Names: []string{f.Dir}, Table: func(w io.Writer) { writeSummary(w, f.Dir, s) }})
}

func writeSummary(w io.Writer, dir string, s bundles.Summary) {
	pairs := []string{"bundle", dir, "created", s.Created.Format(time.RFC3339), "signer", s.Signer, "size", size(s.Size), "packages", fmt.Sprint(s.Packages)}
	if len(s.Needs) > 0 {
		pairs[len(pairs)-1] += fmt.Sprintf(", of which %d are on this disk", s.Carried)
		pairs = append(pairs, "continues", strings.Join(s.Needs, ", "))
	}
	if len(s.Extras) > 0 {
		pairs = append(pairs, "other files", fmt.Sprintf("%d; get them with: fleet bundle extract", len(s.Extras)))
	}
	kit.Properties(w, pairs...)
}

// maxNew is how many new packages an import lists, unless it is a dry run.
const maxNew = 20

func (e *CLI) bundleImport(c *cli.Context, api *client.Client) error {
	o, done, err := e.storeOptions(c)
	if err != nil {
		return err
	} else if opt.Name.IsSet(c) && opt.Name.Get(c) == "" {
		return kit.Usagef("--name is empty")
	}
	im, err := bundles.PlanImport(c.Context, api, c.Args().First(), opt.Name.Get(c), o)
	changed, dryRun := false, kit.Opt.DryRun.Get(c)
	if err == nil && !dryRun {
		changed, err = im.Run(c.Context)
	}
	if done(); im != nil {
		e.warn(im.Notes)
	}
	if err != nil {
		return err
	}
	value := struct {
		Snapshot snapshots.View  `json:"Snapshot"`
		Bundle   bundles.Summary `json:"Bundle"`
		New      []string        `json:"New"`
		Changed  bool            `json:"Changed"`
	}{im.View, im.Bundle.Summary(), im.New, changed}
	return e.Print(c, kit.Result{Value: value, Names: []string{im.Name}, Table: func(w io.Writer) {
		writeSummary(w, im.Bundle.Dir, value.Bundle)
		fmt.Fprintf(w, "\nnew packages: %d\n", len(im.New))
		for i, line := range im.New {
			if i == maxNew && !dryRun {
				fmt.Fprintf(w, "  and %d more; see: fleet snapshot show %s --packages\n", len(im.New)-i, im.Name)
				break
			}
			fmt.Fprintln(w, "  "+kit.EscapeCell(line))
		}
		if dryRun {
			fmt.Fprintln(w, "\nthe bundle is intact; nothing was stored")
		} else {
			fmt.Fprintln(w, "\n"+storedText(im.Storing, cmp.Or(map[bool]string{true: "imported"}[changed], "unchanged")))
		}
	}})
}

func (e *CLI) bundleExtract(c *cli.Context, api *client.Client) error {
	f, err := bundles.OpenTrusted(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	paths, err := f.Extract(filepath.Clean(c.Args().Get(1)))
	for _, path := range paths {
		fmt.Fprintln(e.Out, kit.EscapeCell(path))
	}
	return err
}
