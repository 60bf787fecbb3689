package run

// This file seals the input of a script, and opens it. Package secrets describes the encryption.

import (
	"context"
	"maps"
	"strings"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/secrets"
	"fleet/node/spec/folder"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// encryptInput adds input to a command. Send seals its key, once the rest of the command is final.
func (c *Command) encryptInput(input secrets.Input) error {
	if len(input) == 0 {
		return nil
	}
	sealed, key, err := secrets.EncryptInput(input)
	if err != nil {
		return err
	}
	c.setInput(sealed.Values())
	c.inputKey = key
	return nil
}

func (c *Command) setInput(values []string) {
	c.request.Parameters = maps.Clone(c.request.Parameters) // copies of the command share the map
	c.request.Parameters[fleet.InputParameter] = values
	fleet.RequireCapability(c.request.Parameters, fleet.CanOpenInput)
}

// SealedInput returns the names and sizes of the command's standard input and secret variables, or "".
func (c *Command) SealedInput() string {
	return fleet.DescribeInput(c.request.Parameters[fleet.InputParameter])
}

// checkPrivateKeys refuses a private key in a script or parameter, where every reader would see it.
func (c *Command) checkPrivateKeys() error {
	for name, values := range c.request.Parameters {
		if !c.asSSM && !document.IsCarried(name) && folder.HasPrivateKey(strings.Join(values, "\n")) {
			return operator.Usagef("the parameter %s contains a private key, which every viewer could read", name).
				WithHint("copy the file with fleet cp, send it with --stdin, or store it with fleet param put NAME --secret")
		}
	}
	return nil
}

// sealInputKey seals the key of new input for this command and its signer.
func (c *Command) sealInputKey(ctx context.Context, api *client.Client) error {
	if c.inputKey == nil {
		return nil
	}
	sealed, err := fleet.ParseSealedInput(c.request.Parameters[fleet.InputParameter])
	if err != nil {
		return err
	}
	fleetKey, err := api.SecretKey(ctx)
	if err != nil {
		return err
	}

	if err := secrets.SealInputKey(sealed, c.inputKey, fleetKey, c.inputBinding(api)); err != nil {
		return err
	}
	c.setInput(sealed.Values())
	return nil
}

func (c *Command) inputBinding(api *client.Client) secrets.InputBinding {
	digest, _ := fleet.ParseDigest(c.request.DocumentHash) //nolint:errcheck // binding has computed it
	return secrets.InputBinding{
		Operator:   api.Operator(),
		Signer:     api.KeyID(),
		Document:   digest,
		RunAs:      c.request.RunAs,
		Parameters: c.request.Parameters,
	}
}

// reuseInput gives a command the sealed input of the one that it repeats. Call BindDocument first.
func (c *Command) reuseInput(api *client.Client, old *ssm.Command) error {
	values, hasInput := old.Parameters[fleet.InputParameter]
	if !hasInput {
		return nil
	}
	sealed, err := fleet.ParseSealedInput(values)
	if err != nil {
		return err
	}

	if sealed.For != c.inputBinding(api).Digest() {
		return operator.Usagef("%s has sealed input, so only the key or login that sent it can rerun it", old.CommandId).
			WithHint("repeat the fleet run command, with its input: %s", fleet.DescribeInput(values))
	}
	c.setInput(values)
	return nil
}

// explainRejectedInput replaces the error of voters that do not know sealed input.
func (c *Command) explainRejectedInput(ctx context.Context, api *client.Client, err error) error {
	if c.SealedInput() == "" || fleet.KindOf(err) != fleet.Invalid || hasLevel9(ctx, api) {
		return err
	}
	return fleet.Errorf(fleet.Invalid, "sealed input needs voters of release 0.7.0: %w", err).
		WithHint("finish the upgrade, or send the input with fleet exec")
}

// OpenInput returns the sealed input of a command. It requires GetSecrets without limits, and is audited.
func OpenInput(ctx context.Context, api *client.Client, id fleet.CommandID) (map[string][]byte, error) {
	var result fleet.GetSecretsResult
	if err := ops.GetSecrets.Call(ctx, api, fleet.GetSecretsRequest{InputOf: id}, &result); err != nil {
		return nil, err
	}
	sealed, err := fleet.ParseSealedInput(result.SealedInput)
	if err != nil {
		return nil, err
	}
	return secrets.DecryptInput(sealed, result.InputKey)
}
