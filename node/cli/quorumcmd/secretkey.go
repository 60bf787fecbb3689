package quorumcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
)

// SecretKeyCommand returns "fleet secret-key".
func SecretKeyCommand(env *cmdenv.Env) *cli.Command {
	return &cli.Command{
		Name: "secret-key", Category: cmdenv.CategoryNouns, Usage: "manage the key that encrypts secrets",
		Subcommands: []*cli.Command{
			env.Leaf(&cli.Command{
				Name: "status", Aliases: []string{"show"}, Usage: "show the current key, who can decrypt secrets, and how many to rotate",
				Description: `Shows the key that encrypts secrets. The voters hold the private key, and the root
key can recover it. It is rotated whenever the voters change. A former voter could
have read older secrets: change them where they are used, then store the new values.

Example:
  fleet secret-key status` + cmdenv.RequestExits,
				Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(secretKeyStatus)),
			env.Leaf(&cli.Command{
				Name: "rotate", Usage: "rotate the secret key now",
				Description: `Creates a new key, which encrypts all secrets stored from now on. The voters keep the
old keys, so existing secrets remain readable.

Example:
  fleet secret-key rotate` + cmdenv.RequestExits,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.NoArgs, cmdenv.Connected(secretKeyRotate)),
		},
	}
}

func secretKeyStatus(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: definition.Parameter})
	if err != nil {
		return err
	}
	sealed := 0
	for i := range all.Definitions {
		if definitions.IsSecret(all.Definitions[i].Attributes) {
			sealed++
		}
	}

	exposure, err := params.FindExposure(c.Context, api, all.Definitions)
	if err != nil {
		return err
	}
	env.WarningLines(exposure.Warnings)

	key := exposure.Key
	known := exposure.Versions
	return env.Print(c, cmdenv.Result{Value: key, Names: []string{fmt.Sprint(key.Number)}, Table: func(w io.Writer) {
		display.WriteProperties(w,
			"key", fmt.Sprintf("%d, made %s", key.Number, display.Date(key.Made)),
			"opened by", strings.Join(key.Voters, " "),
			"secrets", fmt.Sprint(sealed))
		if len(known) > 0 {
			display.WriteProperties(w, "to change", fmt.Sprintf("%d, which a former voter could read: fleet param ls --exposed", len(known)))
		}
	}})
}

func secretKeyRotate(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	made, err := params.RotateSecretKey(c.Context, api)
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: made, Names: []string{fmt.Sprint(made.Number)}, Table: func(w io.Writer) {
		fmt.Fprintf(w, "new secrets are encrypted with key %d\n", made.Number)
	}})
}
