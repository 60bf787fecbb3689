package run

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/operator/targets"
)

// UseDefaultAccount makes a command without a user run as the only account that the caller's roles
// allow for it. Call it after BindDocument.
func (c *Command) UseDefaultAccount(ctx context.Context, api *client.Client) error {
	if c.request.RunAs != "" {
		return nil
	}

	access, err := targets.AccessOf(ctx, api)
	if err != nil {
		return err
	}
	c.request.RunAs = access.DefaultAccount(c.Permission())
	return nil
}
