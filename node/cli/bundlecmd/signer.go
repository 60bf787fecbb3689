package bundlecmd

import (
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/operator/definitions"
	"fleet/node/spec/snapshot"
)

func signerCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "signer", Aliases: []string{"signers"}, Usage: "manage the keys that are trusted to sign bundles",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "put", ArgsUsage: "NAME PUBLICKEY", Usage: "trust the bundles that a key signs",
				Description: `PUBLICKEY is the output of "fleet bundle key" on the connected machine. Transfer it
separately from the bundle, so that someone who alters the disk cannot also replace it.

Example:
  fleet bundle signer put carrier "$(cat carrier.pub)"` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.ExactArgs(2), signerPut),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the trusted keys",
				Description: "Example:\n  fleet bundle signer ls" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(signerLs)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "stop trusting keys",
				Description: "Snapshots that are already imported are kept.\n\nExample:\n  fleet bundle signer rm carrier" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
				return defverbs.DefinitionRm(env, c, api, &defverbs.Noun{Type: fleet.BundleSignerType})
			})),
		},
	}
}

// parsePublicKey never repeats its argument, which could be a private key.
func parsePublicKey(arg string) (string, error) {
	text, err := savedtext.Decode([]byte(arg)) // it is usually the content of a file
	if err != nil {
		return "", cmdenv.Usagef("invalid public key: %s", err)
	}
	key, err := fleet.ParsePublicKey(string(text))
	if err != nil {
		return "", cmdenv.Usagef("invalid public key: expected ed25519: and 43 characters").WithHint("print it with: fleet bundle key FILE")
	}
	return key.Text(), nil
}

func signerPut(env *cmdenv.Env, c *cli.Context) error {
	key, err := parsePublicKey(c.Args().Get(1))
	if err != nil {
		return err
	}
	if err := checkNames(c.Args().First()); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		item := definitions.NewVersion(c.Args().First(), snapshot.Encode(&snapshot.Signer{Key: key}), nil)
		done, err := definitions.Put(c.Context, api, fleet.BundleSignerType, []client.Change{item}, nil)
		if err != nil {
			return err
		}
		return defverbs.PrintPut(env, c, done, func(string) string { return key })
	})
}

func signerLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := definitions.AllReadable(c.Context, api, fleet.BundleSignerType)
	if err != nil {
		return err
	}

	value := fleet.DescribeDefinitionsResult{Definitions: all}
	return env.Print(c, cmdenv.Result{Value: value, Names: definitions.Names(all), Table: func(w io.Writer) {
		t := display.NewTable("NAME", "KEY", "CHANGED", "BY")
		for i := range all {
			if s, err := snapshot.ParseSigner(all[i].Bytes()); err == nil {
				t.Add(all[i].Name, s.Key, display.Date(all[i].Modified), string(all[i].Operator))
			}
		}
		t.Write(w)
	}})
}
