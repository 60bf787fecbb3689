package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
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

func describeSecretKey(c *cli.Context, api *client.Client) (*fleet.DescribeSecretKeyResult, error) {
	result := new(fleet.DescribeSecretKeyResult)
	return result, api.Call(c.Context, "DescribeSecretKey", fleet.DescribeSecretKeyRequest{}, result)
}

func (e *env) secretKeyStatus(c *cli.Context, api *client.Client) error {
	key, err := describeSecretKey(c, api)
	if err != nil {
		return err
	}
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: definition.Parameter})
	if err != nil {
		return err
	}
	sealed := 0
	for i := range all.Definitions {
		if isSecret(all.Definitions[i].Attributes) {
			sealed++
		}
	}
	known, err := exposed(c, api, all.Definitions, key)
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

// exposed is the secrets of all that somebody could read who votes no more: the
// versions that count, and those that are read by a label.
func exposed(c *cli.Context, api *client.Client, all []fleet.DefinitionView, key *fleet.DescribeSecretKeyResult) ([]fleet.DefinitionView, error) {
	found := []fleet.DefinitionView{}
	counts := map[string]uint32{}
	var names []string
	for i := range all {
		if isSecret(all[i].Attributes) {
			names, counts[all[i].Name] = append(names, all[i].Name), all[i].Version
		}
	}
	if len(names) == 0 || key.Exposed == 0 {
		return found, nil
	}
	versions, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: definition.Parameter, Names: names, Versions: true})
	if err != nil {
		return nil, err
	}
	for _, v := range versions.Definitions {
		if !isSecret(v.Attributes) || v.Version != counts[v.Name] && len(v.Labels) == 0 {
			continue
		}
		if n, _ := strconv.Atoi(v.Attributes[definition.ParameterKey]); n <= key.Exposed { // it was checked when it was set
			found = append(found, v)
		}
	}
	return found, nil
}

func (e *env) secretKeyRotate(c *cli.Context, api *client.Client) error {
	key, err := describeSecretKey(c, api)
	if err != nil {
		return err
	}
	var made fleet.RotateSecretKeyResult
	if err := api.Call(c.Context, "RotateSecretKey", fleet.RotateSecretKeyRequest{After: key.Number}, &made); err != nil {
		return err
	}
	return e.print(c, result{value: made, names: []string{fmt.Sprint(made.Number)}, table: func(w io.Writer) {
		fmt.Fprintf(w, "secrets are sealed to key %d\n", made.Number)
	}})
}
