package bundlecmd

import (
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/kit"
	"fleet/node/cli/stored"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/snapshots"
	"fleet/node/spec/snapshot"
)

func (e *CLI) signerCommand() *cli.Command {
	return &cli.Command{
		Name: "signer", Aliases: []string{"signers"}, Usage: "manage the keys that are trusted to sign bundles",
		Subcommands: []*cli.Command{
			kit.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME PUBLICKEY", Usage: "trust the bundles that a key signs",
				Description: `PUBLICKEY is the output of "fleet bundle key" on the connected machine. Transfer it
separately from the bundle, so that someone who alters the disk cannot also replace it.

Example:
  fleet bundle signer put carrier "$(cat carrier.pub)"` + kit.RequestExits,
				Flags: kit.Flags(kit.OutputFlag(), kit.ClientFlags(), kit.TimeoutFlag()),
			}, 2, 2, e.signerPut),
			kit.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the trusted keys",
				Description: "Example:\n  fleet bundle signer ls" + kit.RequestExits, Flags: kit.ReadFlags(),
			}, 0, 0, e.Connected(e.signerLs)),
			kit.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "stop trusting keys",
				Description: "Snapshots that are already imported are kept.\n\nExample:\n  fleet bundle signer rm carrier" + kit.RequestExits,
				Flags:       kit.Flags(kit.ClientFlags(), kit.TimeoutFlag()),
			}, 1, -1, e.Connected(func(c *cli.Context, api *client.Client) error {
				return stored.On(e.Env).DefinitionRm(c, api, &stored.Noun{Type: fleet.BundleSignerType})
			})),
		},
	}
}

// publicKey never repeats its argument, which could be a private key.
func publicKey(text string) (string, error) {
	key, err := fleet.ParsePublicKey(strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")))
	if err != nil {
		return "", kit.Usagef("invalid public key: expected ed25519: and 43 characters").WithHint("print it with: fleet bundle key FILE")
	}
	return key.Text(), nil
}

func (e *CLI) signerPut(c *cli.Context) error {
	key, err := publicKey(c.Args().Get(1))
	if err != nil {
		return err
	}
	if err := checkNames(c.Args().First()); err != nil {
		return err
	}

	return e.Connected(func(c *cli.Context, api *client.Client) error {
		// This only checks that the voters support signers, so an unreadable one does not matter.
		listing, _ := operator.WithOmissions(c.Context)
		if _, err := snapshots.Stored(listing, api, fleet.BundleSignerType); err != nil {
			return err
		}

		item := definitions.NewVersion(c.Args().First(), snapshot.Encode(&snapshot.Signer{Key: key}), nil)
		done, err := definitions.Put(c.Context, api, fleet.BundleSignerType, []client.Change{item}, nil)
		if err != nil {
			return err
		}
		return stored.On(e.Env).PrintPut(c, done, func(string) string { return key })
	})(c)
}

func (e *CLI) signerLs(c *cli.Context, api *client.Client) error {
	all, err := snapshots.Stored(c.Context, api, fleet.BundleSignerType)
	if err != nil {
		return err
	}

	value := fleet.DescribeDefinitionsResult{Definitions: all}
	return e.Print(c, kit.Result{Value: value, Names: definitions.Names(all), Table: func(w io.Writer) {
		t := kit.NewTable("NAME", "KEY", "CHANGED", "BY")
		for i := range all {
			if s, err := snapshot.ParseSigner(all[i].Bytes()); err == nil {
				t.Add(all[i].Name, s.Key, kit.Date(all[i].Modified), string(all[i].Operator))
			}
		}
		t.Write(w)
	}})
}
