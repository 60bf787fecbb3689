package bundlecmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/kit"
	"fleet/node/cli/stored"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/snapshot"
)

// SnapshotCommand returns "fleet snapshot".
func (e *CLI) SnapshotCommand() *cli.Command {
	return &cli.Command{
		Name: "snapshot", Aliases: []string{"snapshots"}, Category: kit.CategoryNouns, Usage: "manage package snapshots, which replace repositories",
		Subcommands: []*cli.Command{
			kit.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list snapshots with their labels, age and copies",
				Description: "Example:\n  fleet snapshot ls" + kit.RequestExits, Flags: kit.ReadFlags(),
			}, 0, 0, e.Connected(e.snapshotLs)),
			kit.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "SNAPSHOT", Usage: "show a snapshot, or its packages",
				Description: "SNAPSHOT can also be a label.\n\nExamples:\n  fleet snapshot show production\n  fleet snapshot show dec --packages" + kit.RequestExits,
				Flags:       kit.Flags([]cli.Flag{opt.Packages.Define("list the packages")}, kit.ReadFlags()),
			}, 1, 1, e.Connected(e.snapshotShow)),
			kit.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "NAME", Usage: "create a snapshot through a host that reaches the repositories",
				Description: `The host that --from names downloads the indexes of the selected hosts' repositories,
and the updates that they need. Without a selection, the snapshot is for all hosts.
In a room without a connection, use "fleet bundle" instead.

Example:
  fleet snapshot create dec --from gateway1 --add nginx` + someExits,
				Flags: kit.Flags([]cli.Flag{opt.From.Define("download on `HOST`")}, kit.SelectFlags(), exportFlags(), storeFlags(inherited), kit.OutputFlag(), kit.ClientFlags()),
			}, 1, 1, e.Connected(e.snapshotCreate)),
			kit.Leaf(&cli.Command{
				Name: "label", ArgsUsage: "SNAPSHOT LABEL...", Usage: "move labels to a snapshot",
				Description: `A label that is on another snapshot is moved. Runs that have started keep theirs.
Hosts use a label with --snapshot LABEL, or by default if they have the host label
patch-snapshot=LABEL.

Examples:
  fleet snapshot label dec staging
  fleet snapshot label staging production` + kit.RequestExits,
				Flags: kit.Flags([]cli.Flag{opt.Remove.Define("remove the labels")}, kit.ClientFlags(), kit.TimeoutFlag()),
			}, 2, -1, e.Connected(e.snapshotLabel)),
			kit.Leaf(&cli.Command{
				Name: "set", ArgsUsage: "SNAPSHOT", Usage: "change the store hosts or the age limit of a snapshot",
				Description: `New stores get their copy before the old ones remove theirs. A new age limit applies
from each host's next scan.

Examples:
  fleet snapshot set dec --store 'files[1-2]'
  fleet snapshot set dec --max-age 60d` + kit.RequestExits,
				Flags: kit.Flags(storeFlags("%.0s"), kit.OutputFlag(), kit.ClientFlags()),
			}, 1, 1, e.Connected(e.snapshotSet)),
			kit.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "SNAPSHOT...", Usage: "delete snapshots",
				Description: `Stores remove the files that no other snapshot has within a few minutes. A snapshot
that has a label, or that hosts name in their label patch-snapshot, cannot be deleted.
An undo needs the snapshot that the earlier versions came from.

Example:
  fleet snapshot rm oct` + kit.RequestExits,
				Flags: kit.Flags(kit.ClientFlags(), kit.TimeoutFlag()),
			}, 1, -1, e.Connected(func(c *cli.Context, api *client.Client) error {
				return stored.On(e.Env).DefinitionRm(c, api, &stored.Noun{Type: fleet.SnapshotType})
			})),
		},
	}
}

func (e *CLI) age(v *snapshots.View) string {
	text := kit.Count(max(0, int(e.Now().Sub(v.Time()).Hours()/24)), "day")
	if e.Now().After(v.Expires()) {
		text += ", too old"
	}
	return text
}

func (e *CLI) snapshotLs(c *cli.Context, api *client.Client) error {
	all, _, err := snapshots.WithCopies(c.Context, api)
	if err != nil {
		return err
	}
	names := operator.Map(all, func(v *snapshots.View) string { return v.Name })
	return e.Print(c, kit.Result{Value: map[string]any{"Snapshots": all}, Names: names, Table: func(w io.Writer) {
		t := kit.NewTable("NAME", "LABELS", "CREATED", "AGE", "SIZE", "COPIES")
		for _, v := range all {
			t.Add(v.Name, strings.Join(v.Labels, " "), v.Time().Format(time.DateOnly), e.age(v), size(v.Size), fmt.Sprintf("%d of %d", len(v.Complete()), len(v.Copies)))
		}
		t.Write(w)
	}})
}

func (e *CLI) snapshotShow(c *cli.Context, api *client.Client) error {
	all, _, err := snapshots.WithCopies(c.Context, api)
	if err != nil {
		return err
	}
	v, err := snapshots.Find(all, c.Args().First())
	if err != nil {
		return err
	}
	if opt.Packages.Get(c) {
		return e.printPackages(c, api, v)
	}
	return e.Print(c, kit.Result{Value: v, Names: []string{v.Name}, Table: func(w io.Writer) {
		kit.Properties(w, "name", v.Name, "labels", strings.Join(v.Labels, " "), "created", v.Created, "age", e.age(v), "max age", kit.Count(v.MaxAgeDays, "day"),
			"size", size(v.Size), "origin", v.Origin, "left out", strings.Join(v.Skip, " "), "by", string(v.By))
		t := kit.NewTable("STORE", "COPY")
		for _, one := range v.Copies {
			t.Add(one.Name, cmp.Or(one.Problem, "complete"))
		}
		kit.WriteTables(w, t)
	}})
}

func (e *CLI) printPackages(c *cli.Context, api *client.Client, v *snapshots.View) error {
	m, err := v.ReadManifest(c.Context, api)
	if err != nil {
		return err
	}
	type row struct {
		Name    string `json:"Name"`
		Version string `json:"Version"`
		SHA256  string `json:"SHA256"`
		Size    int64  `json:"Size"`
	}
	rows, t := []row{}, kit.NewTable("PACKAGE", "VERSION", "SIZE")
	for _, file := range m.Files {
		if line, ok := strings.CutPrefix(file.Name, patch.PackagePrefix); ok {
			name, version, _ := strings.Cut(line, " ")
			rows = append(rows, row{name, version, file.SHA256, file.Size})
			t.Add(name, version, size(file.Size))
		}
	}
	return e.Print(c, kit.Result{Value: map[string]any{"Packages": rows}, Names: operator.Map(rows, func(r row) string { return r.Name }), Table: t.Write})
}

func (e *CLI) snapshotCreate(c *cli.Context, api *client.Client) error {
	export, err1 := exportOptions(c)
	o, done, err2 := e.storeOptions(c)
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	if opt.From.Get(c) == "" {
		return kit.Usagef("--from is required").WithHint("name a host that reaches the repositories")
	}
	peer, err := targets.One(c.Context, api, opt.From.Get(c), true)
	if err != nil {
		return err
	}
	s, err := snapshots.Begin(c.Context, api, c.Args().First(), o)
	if err != nil {
		return err
	} else if s.Exists() {
		return fleet.Errorf(fleet.Conflict, "snapshot %s exists, and its files cannot change", s.Name).WithHint("choose another name")
	}
	request, err := e.collect(c, api)
	if err != nil {
		return err
	}
	err = s.Create(c.Context, *peer, request.Request, export)
	done()
	if e.warn(s.Notes); err != nil {
		return err
	}
	return cmp.Or(e.printStored(c, s, "created"), exitFor(request))
}

func storedText(s *snapshots.Storing, what string) string {
	hosts := operator.Map(s.Copies, func(c snapshots.Copy) string { return c.Name })
	return kit.EscapeCell(fmt.Sprintf("snapshot %s %s: %s on %s, usable until %s", s.Name, what, size(s.Size), nodeset.Fold(hosts), s.Expires().Format(time.DateOnly)))
}

func (e *CLI) printStored(c *cli.Context, s *snapshots.Storing, what string) error {
	return e.Print(c, kit.Result{Value: s.View, Names: []string{s.Name}, Table: func(w io.Writer) { fmt.Fprintln(w, storedText(s, what)) }})
}

func (e *CLI) snapshotLabel(c *cli.Context, api *client.Client) error {
	labels := slices.DeleteFunc(operator.SplitCommas(c.Args().Tail()), func(label string) bool { return label == "" })
	lines, warnings, err := snapshots.Label(c.Context, api, c.Args().First(), labels, opt.Remove.Get(c), e.Now())
	if err != nil {
		return err
	}
	e.warn(warnings)
	for _, line := range lines {
		fmt.Fprintln(e.Out, line)
	}
	return stored.On(e.Env).IfUnchanged(len(lines) > 0, nil)
}

func (e *CLI) snapshotSet(c *cli.Context, api *client.Client) error {
	o, done, err := e.storeOptions(c)
	if err != nil {
		return err
	} else if !kit.AnySet(c, opt.Store, opt.MaxAge) {
		return kit.Usagef("specify --store or --max-age").WithHint("the default age limit is %dd", snapshot.DefaultMaxAgeDays)
	}
	s, changed, err := snapshots.Set(c.Context, api, c.Args().First(), o)
	if done(); err != nil {
		return err
	}
	e.warn(s.Notes)
	return e.printStored(c, s, map[bool]string{true: "changed", false: "unchanged"}[changed])
}
