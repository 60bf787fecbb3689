package bundlecmd

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/operator/definitions"
	"fleet/node/operator/snapshots"
	"fleet/node/spec/snapshot"
)

func defaultCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "default", ArgsUsage: "[SNAPSHOT]", Usage: "show or set the snapshot that hosts use by default",
		Description: `Linux hosts use the default instead of their repositories for every scan and installation,
including hosts that join later. SNAPSHOT is usually a label, which you then move each
month. "none" removes the default.

--snapshot and the host label patch-snapshot override it. Hosts without apt or dnf cannot
use snapshots, so give them the label patch-snapshot=none.

Examples:
  fleet snapshot default production
  fleet snapshot default` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OptionalArg, cmdenv.Connected(snapshotDefault))
}

func snapshotDefault(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if c.Args().Present() {
		if err := changeDefault(env, c, api, c.Args().First()); err != nil {
			return err
		}
	}

	name, err := definitions.DefaultSnapshot(c.Context, api)
	if err != nil {
		return err
	}
	name = cmp.Or(name, snapshot.None)
	table := func(w io.Writer) { fmt.Fprintln(w, "default snapshot:", name) }
	return env.Print(c, cmdenv.Result{Value: map[string]string{"Snapshot": name}, Names: []string{name}, Table: table})
}

func changeDefault(env *cmdenv.Env, c *cli.Context, api *client.Client, name string) error {
	if name == snapshot.None {
		changed, err := snapshots.RemoveDefault(c.Context, api)
		return defverbs.NoteIfUnchanged(env, changed, err)
	}

	if err := checkNames(name); err != nil {
		return err
	}
	changed, warnings, err := snapshots.SetDefault(c.Context, api, name, env.Now())
	warn(env, warnings)
	return defverbs.NoteIfUnchanged(env, changed, err)
}
