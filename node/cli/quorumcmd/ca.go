package quorumcmd

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator/voters"
)

// CACommand returns "fleet ca".
func CACommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "ca", Category: cmdenv.CategoryNouns, Usage: "manage the keys that sign host certificates",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list", "show"}, Usage: "list the trusted issuing keys",
				Description: `List the issuing keys in trust.json, one per voter. Certificates signed by a retired
key stay valid until the date shown, so that hosts have time to renew.

Example:
  fleet ca status` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(caStatus)),
			env.Leaf(&cli.Command{
				Name: "rotate", Usage: "rotate the voters' issuing keys",
				Description: `Make each voter generate a new issuing key, which the root key certifies. No private
key is transferred. Old certificates stay valid for 7 days, during which online hosts
renew automatically. A host that was offline for longer renews when it hears from a
voter, or with "fleet join --rejoin".

Example:
  fleet ca rotate --root-key /media/usb/acme.key

` + rootKeyHelp,
				Flags: cmdenv.Flags([]cli.Flag{cmdenv.RootKeyFlag()}, cmdenv.YesFlag("skip the confirmation prompt"),
					cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, withRootKey(caRotate)),
		},
	}
}

func caStatus(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	keys, err := voters.Issuers(c.Context, api)
	if err != nil {
		return err
	}
	return printIssuers(env, c, keys)
}

func printIssuers(env *cmdenv.Env, c *cli.Context, keys []voters.Issuer) error {
	ids := []string{}
	t := display.NewTable("NAME", "ID", "KEY", "VALID")
	for _, k := range keys {
		valid := "in use"
		if k.Until != 0 {
			until := time.Unix(0, k.Until.Nanos())
			valid = "until " + until.UTC().Format(time.RFC3339)
			if until.Before(env.Now()) {
				valid = "expired"
			}
		}
		ids = append(ids, k.Fingerprint)
		t.Add(k.Name, string(k.InstanceId), k.Fingerprint, valid)
	}
	return env.Print(c, cmdenv.Result{Value: keys, Names: ids, Table: t.Write})
}

func caRotate(env *cmdenv.Env, c *cli.Context, r *voters.Change) error {
	keys, err := r.RotateIssuers(c.Context, func() error {
		count := display.Count(len(r.Trust.Voters), "voter")
		return env.ConfirmUnlessYes(c, fmt.Sprintf("Rotate the issuing keys of the %s of fleet %s?", count, r.API.FleetName()))
	})
	if err != nil {
		return err
	}
	return printIssuers(env, c, keys)
}
