package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
)

func (e *env) secretKeyCommand() *cli.Command {
	return &cli.Command{
		Name: "secret-key", Category: categoryNouns, Usage: "the key that secret parameters are sealed to",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "status", Aliases: []string{"show"}, Usage: "which key it is, who opens secrets, and which secrets to change",
				Description: `The voters have the private half, and the root key opens it. When the voters change
there is a new key by itself. Who votes no more could read what was sealed before:
those secrets are to be changed where they are used, and then set anew.

Example:
  fleet secret-key status` + definitionExits,
				Flags: flags(outputFlag(), staleFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.secretKeyStatus)),
			leaf(&cli.Command{
				Name: "rotate", Usage: "make a new one now",
				Description: `What is sealed from now on is sealed to the new key. The voters keep the old ones, so
that all secrets can be read as before.

Example:
  fleet secret-key rotate` + definitionExits,
				Flags: flags(outputFlag(), clientFlags(), timeoutFlag()),
			}, 0, 0, e.connected(e.secretKeyRotate)),
		},
	}
}

func (e *env) secretKeyStatus(c *cli.Context, api *client.Client) error {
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
	key, known, err := params.Exposed(c.Context, api, all.Definitions)
	if err != nil {
		return err
	}
	return e.print(c, result{value: key, names: []string{fmt.Sprint(key.Number)}, table: func(w io.Writer) {
		properties(w, "key", fmt.Sprintf("%d, made %s", key.Number, date(key.Made)), "opened by", strings.Join(key.Voters, " "),
			"secrets", fmt.Sprint(sealed))
		if len(known) > 0 {
			properties(w, "to change", fmt.Sprintf("%d, which a former voter could read: fleet param ls --exposed", len(known)))
		}
	}})
}

func (e *env) secretKeyRotate(c *cli.Context, api *client.Client) error {
	made, err := params.RotateSecretKey(c.Context, api)
	if err != nil {
		return err
	}
	return e.print(c, result{value: made, names: []string{fmt.Sprint(made.Number)}, table: func(w io.Writer) {
		fmt.Fprintf(w, "secrets are sealed to key %d\n", made.Number)
	}})
}
