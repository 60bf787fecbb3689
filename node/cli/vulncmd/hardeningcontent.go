package vulncmd

import (
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/hardening"
)

func contentCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "content", Usage: "manage the stored SCAP content and tailoring files",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "FILE", Usage: "store or replace a source data stream or a tailoring file",
				Description: `Stores FILE on the voters, under its name. Scheduled scans that name it use the new version
from now on. Content can run scripts as root, so store only files that you trust.

Example:
  fleet hardening content put ssg-debian12-ds.xml` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, cmdenv.Connected(contentPut))),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the stored content and its profiles",
				Description: "Example:\n  fleet hardening content ls" + cmdenv.RequestExits,
				Flags:       cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(contentLs)),
			rmCommand(env, fleet.HardeningContentType, "NAME...", "delete stored content",
				"You cannot delete content that a group, window or association uses.\n\nExample:\n  fleet hardening content rm ssg-debian11-ds.xml"),
		},
	}
}

func contentLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := hardening.Contents(c.Context, api)
	if err != nil {
		return err
	}
	return printContents(env, c, all)
}

func contentPut(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	content, err := hardening.ReadContent(c.Args().First())
	if err != nil {
		return err
	}

	transfer, stopProgress := newTransfer(env)
	changed, notes, err := content.Put(c.Context, api, c.Args().First(), transfer)
	stopProgress()
	if err != nil {
		return err
	}
	env.QueryWarnings(notes...)

	printErr := printContents(env, c, []hardening.Content{*content})
	_ = defverbs.NoteIfUnchanged(env, changed, nil) // called only to print the note
	return printErr
}

func printContents(env *cmdenv.Env, c *cli.Context, all []hardening.Content) error {
	t := display.NewTable("NAME", "SHA256", "PROFILES")
	for _, one := range all {
		t.Add(one.Name, one.SHA256, strings.Join(one.Profiles, " "))
	}
	names := operator.Map(all, func(c hardening.Content) string { return c.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Contents": all}, Names: names, Table: t.Write})
}
