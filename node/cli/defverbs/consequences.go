package defverbs

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/operator/access"
)

// NoteStaleRoles names the roles that do not allow the current version of changed documents.
func NoteStaleRoles(env *cmdenv.Env, c *cli.Context, api *client.Client, changed []string, files map[string]string) {
	for _, stale := range access.StaleRoles(c.Context, api, changed, files) {
		env.Notes([]string{stale.Message + "; " + stale.Remedy})
	}
}

// PreviewRevocations is the dry run of revoking the leases in the arguments.
func PreviewRevocations(c *cli.Context, api *client.Client) error {
	return cmdenv.Rehearse(c, api, func(ctx context.Context) (err error) {
		for _, name := range c.Args().Slice() {
			err = errors.Join(err, access.RevokeLease(ctx, api, name, func(string) {}))
		}
		return err
	})
}
