package client

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/trust/ops"
)

// SecretKey is the key that secrets are sealed to, once enough voters vouch for it:
// the host that was asked could else hand out one of its own.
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

// Secrets reads parameters in clear; each name may have a selector.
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
