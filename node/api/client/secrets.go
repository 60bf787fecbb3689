package client

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/trust/ops"
)

// SecretKey returns the public key for encrypting secrets. It verifies that enough voters
// signed the key, so that a single host cannot substitute its own.
func (c *Client) SecretKey(ctx context.Context) (*identity.SecretKey, error) {
	var key fleet.DescribeSecretKeyResult
	if err := ops.DescribeSecretKey.Call(ctx, c, fleet.DescribeSecretKeyRequest{}, &key); err != nil {
		return nil, err
	}
	signed, err := identity.ParseSecretKey(key.Signed)
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	trust, root := c.trust, c.root
	c.mu.Unlock()
	if trust == nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot verify the encryption key for secrets without the fleet's trust.json")
	}
	if err := signed.Verify(trust, trust.Succession.Key(root)); err != nil {
		return nil, err
	}
	return &signed.SecretKey, nil
}

// Secrets returns decrypted parameter values. Each name may have a selector.
func (c *Client) Secrets(ctx context.Context, names []string) ([]string, error) {
	var all []string
	for part := range slices.Chunk(names, fleet.MaxNames) {
		var page fleet.GetSecretsResult
		if err := ops.GetSecrets.Call(ctx, c, fleet.GetSecretsRequest{Names: part}, &page); err != nil {
			return nil, err
		}
		if len(page.Values) != len(part) {
			return nil, fleet.Errorf(fleet.Corrupt, "%d values for %d names", len(page.Values), len(part))
		}
		all = append(all, page.Values...)
	}
	return all, nil
}
