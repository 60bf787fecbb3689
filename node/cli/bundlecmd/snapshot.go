package bundlecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/targets"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/snapshot"
)

// A snapshot is a fixed copy of package repositories, from which hosts can be patched. A few hosts,
// called its stores, each keep a copy of its files. A label, such as "production", is a movable name
// for a snapshot.

// SnapshotCommand returns "fleet snapshot".
func SnapshotCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(namesAndLabels.Complete, "SNAPSHOT")
	env.Offer(cmdenv.StoredNames(fleet.SnapshotLabelType), "snapshot label LABEL")
	env.Offer(cmdenv.OneOf(), "snapshot create NAME")
	env.Offer(func(c *cmdenv.Completer, typed string) cmdenv.Completion {
		r := namesAndLabels.Complete(c, typed)
		r.Values = append(r.Values, cmdenv.Choices(snapshot.None).Values...)
		return r
	}, "--snapshot", "snapshot default SNAPSHOT")

	return &cli.Command{
		Name: "snapshot", Aliases: []string{"snapshots"}, Category: cmdenv.CategoryNouns, Usage: "manage point-in-time copies of package repositories",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list snapshots with their labels, age and copies",
				Description: "Example:\n  fleet snapshot ls" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(snapshotLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "SNAPSHOT", Usage: "show a snapshot, or its packages",
				Description: "SNAPSHOT can also be a label.\n\nExamples:\n  fleet snapshot show production\n  fleet snapshot show dec --packages" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags([]cli.Flag{opt.Packages.Define("list the packages")}, cmdenv.ReadFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(snapshotShow)),
			env.Leaf(&cli.Command{
				Name: "create", ArgsUsage: "NAME", Usage: "create a snapshot on a host that can reach the repositories",
				Description: `The --from host downloads the repository indexes and updates for the selected hosts, or
by default for all hosts. In an air-gapped fleet, use "fleet bundle" instead.

By default, --store and --max-age are those of the newest snapshot, or else the voters
and 35d.

Example:
  fleet snapshot create dec --from gateway1 --add nginx

Exit codes: 0 success, 1 request failed, 2 created, but some hosts, repositories, packages
or keys need attention, 3 no quorum, 4 permission denied, 64 usage error`,
				Flags: cmdenv.Flags([]cli.Flag{
					opt.From.Define("download on `HOST`"),
				}, cmdenv.SelectFlags(), exportFlags(), storeFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(snapshotCreate)),
			env.Leaf(&cli.Command{
				Name: "label", ArgsUsage: "SNAPSHOT LABEL...", Usage: "add, move or remove snapshot labels",
				Description: `SNAPSHOT is a name or a label. A label that is on another snapshot is moved, which does
not affect runs in progress. To patch from a label, pass --snapshot LABEL, or make it
the default with "fleet snapshot default".

Examples:
  fleet snapshot label dec staging
  fleet snapshot label staging production` + cmdenv.RequestExits,
				Flags: cmdenv.Flags([]cli.Flag{opt.Remove.Define("remove the labels")}, cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(2), cmdenv.Connected(snapshotLabel)),
			defaultCommand(env),
			env.Leaf(&cli.Command{
				Name: "set", ArgsUsage: "SNAPSHOT", Usage: "change the store hosts or the age limit of a snapshot",
				Description: `The files are copied to the new store hosts before they are removed from the old ones.
A new age limit takes effect at each host's next scan.

Examples:
  fleet snapshot set dec --store 'files[1-2]'
  fleet snapshot set dec --max-age 60d` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(storeFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(snapshotSet)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete snapshots",
				Description: `Within a few minutes, the store hosts delete the files that no other snapshot uses. You
cannot delete a snapshot that has a label, or that a host, window or association uses.
Keep a snapshot for as long as "fleet patch undo" may need its package versions.

Example:
  fleet snapshot rm oct` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
				return defverbs.DefinitionRm(env, c, api, &defverbs.Noun{Type: fleet.SnapshotType})
			})),
		},
	}
}

// namesAndLabels completes a reference to a snapshot.
var namesAndLabels = cmdenv.Source{Key: "snapshots", Valid: cmdenv.ValidName, Ask: listNamesAndLabels}

func listNamesAndLabels(ctx context.Context, api *client.Client) (values []string, _ error) {
	all, err := snapshots.List(ctx, api)
	for _, v := range all {
		values = append(values, cmdenv.WithDescription(v.Name, v.Time().Format(time.DateOnly)))
		for _, label := range v.Labels {
			values = append(values, cmdenv.WithDescription(label, "label of "+v.Name))
		}
	}
	return values, err
}

func snapshotAge(env *cmdenv.Env, v *snapshots.View) string {
	days := int(env.Now().Sub(v.Time()).Hours() / 24)
	text := display.Count(max(0, days), "day")
	if env.Now().After(v.Expires()) {
		text += ", too old"
	}
	return text
}

func snapshotLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, _, err := snapshots.WithCopies(c.Context, api)
	if err != nil {
		return err
	}

	names := operator.Map(all, func(v *snapshots.View) string { return v.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Snapshots": all}, Names: names, Table: func(w io.Writer) {
		t := display.NewTable("NAME", "LABELS", "CREATED", "AGE", "SIZE", "COPIES")
		for _, v := range all {
			copies := fmt.Sprintf("%d of %d", len(v.Complete()), len(v.Copies))
			t.Add(v.Name, strings.Join(v.Labels, " "), v.Time().Format(time.DateOnly), snapshotAge(env, v), size(v.Size), copies)
		}
		t.Write(w)
	}})
}

func snapshotShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, _, err := snapshots.WithCopies(c.Context, api)
	if err != nil {
		return err
	}
	v, err := snapshots.Find(all, c.Args().First())
	if err != nil {
		return err
	}
	if opt.Packages.Get(c) {
		return printPackages(env, c, api, v)
	}

	return env.Print(c, cmdenv.Result{Value: v, Names: []string{v.Name}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"name", v.Name,
			"labels", strings.Join(v.Labels, " "),
			"created", v.Created,
			"age", snapshotAge(env, v),
			"max age", display.Count(v.MaxAgeDays, "day"),
			"size", size(v.Size),
			"origin", v.Origin,
			"left out", strings.Join(v.Skip, " "),
			"by", string(v.By))

		t := display.NewTable("STORE", "COPY")
		for _, one := range v.Copies {
			t.Add(one.Name, cmp.Or(one.Problem, "complete"))
		}
		display.WriteTables(w, t)
	}})
}

func printPackages(env *cmdenv.Env, c *cli.Context, api *client.Client, v *snapshots.View) error {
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
	rows := []row{}
	t := display.NewTable("PACKAGE", "VERSION", "SIZE")
	for _, file := range m.Files {
		// The manifest also lists repository indexes. A package's entry is "package/NAME.ARCH VERSION".
		if line, ok := strings.CutPrefix(file.Name, exportspec.PackagePrefix); ok {
			name, version, _ := strings.Cut(line, " ")
			rows = append(rows, row{name, version, file.SHA256, file.Size})
			t.Add(name, version, size(file.Size))
		}
	}

	names := operator.Map(rows, func(r row) string { return r.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Packages": rows}, Names: names, Table: t.Write})
}

// snapshotCreate asks the selected hosts which repositories and packages they use. The --from host
// then downloads what they need, and the files are copied to the stores.
func snapshotCreate(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if err := checkNames(c.Args().First()); err != nil {
		return err
	}
	export, err := exportOptions(c)
	if err != nil {
		return err
	}
	storage, endProgress, err := storeOptions(env, c)
	if err != nil {
		return err
	}
	if opt.From.Get(c) == "" {
		return cmdenv.Usagef("--from is required").WithHint("specify a host that can reach the repositories")
	}

	const brief = true
	downloader, err := targets.One(c.Context, api, opt.From.Get(c), brief)
	if err != nil {
		return err
	}

	// Begin stores nothing yet. It checks the caller's permissions, and that enough stores respond.
	s, err := snapshots.Begin(c.Context, api, c.Args().First(), storage)
	if err != nil {
		return err
	}
	if s.Exists() {
		return fleet.Errorf(fleet.Conflict, "snapshot %s exists, and its files cannot change", s.Name).WithHint("choose another name")
	}

	request, err := collect(env, c, api)
	if err != nil {
		return err
	}

	// If the hosts use repositories that the downloader does not have, exportAfterAsking may prompt for
	// approval, and then calls attempt again with options that allow them.
	attempt := func(options exportspec.ExportOptions) error {
		return s.Create(c.Context, *downloader, request.Request, options)
	}
	err = exportAfterAsking(env, c, export, endProgress, attempt)
	endProgress()
	warn(env, s.Notes) // a failed attempt can have notes too
	if err != nil {
		return err
	}

	if err := printStored(env, c, s, "created"); err != nil {
		return err
	}

	// The exit code reports a partial result: bad repositories, packages or keys, or skipped hosts.
	if s.Incomplete {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return exitFor(request)
}

// storedText summarizes a snapshot in one line. what is the outcome, such as "created" or "unchanged".
func storedText(s *snapshots.Storing, what string) string {
	hosts := operator.Map(s.Copies, func(c snapshots.Copy) string { return c.Name })
	text := fmt.Sprintf("snapshot %s %s: %s on %s, usable until %s",
		s.Name, what, size(s.Size), nodeset.Fold(hosts), s.Expires().Format(time.DateOnly))
	return display.EscapeCell(text)
}

func printStored(env *cmdenv.Env, c *cli.Context, s *snapshots.Storing, what string) error {
	table := func(w io.Writer) { fmt.Fprintln(w, storedText(s, what)) }
	return env.Print(c, cmdenv.Result{Value: s.View, Names: []string{s.Name}, Table: table})
}

func snapshotLabel(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	labels := slices.DeleteFunc(operator.SplitCommas(c.Args().Tail()), func(label string) bool { return label == "" })
	if len(labels) == 0 {
		return cmdenv.Usagef("specify at least one label")
	}
	if err := checkNames(labels...); err != nil {
		return err
	}

	lines, warnings, err := snapshots.Label(c.Context, api, c.Args().First(), labels, opt.Remove.Get(c), env.Now())
	if err != nil {
		return err
	}
	warn(env, warnings)
	for _, line := range lines {
		fmt.Fprintln(env.Out, line)
	}
	changed := len(lines) > 0
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func snapshotSet(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	storage, endProgress, err := storeOptions(env, c)
	if err != nil {
		return err
	}
	if !flagdef.AnySet(c, opt.Store, opt.MaxAge) {
		return cmdenv.Usagef("specify --store or --max-age").WithHint("the default age limit is %dd", snapshot.DefaultMaxAgeDays)
	}

	s, changed, err := snapshots.Set(c.Context, api, c.Args().First(), storage)
	endProgress()
	if err != nil {
		return err
	}
	warn(env, s.Notes)

	if changed {
		return printStored(env, c, s, "changed")
	}
	return printStored(env, c, s, "unchanged")
}
