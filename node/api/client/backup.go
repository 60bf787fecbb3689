package client

import (
	"context"
	"io"

	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// State streams the committed state as a raftfsm snapshot. A truncated response fails to
// parse. The caller must close the reader.
func (c *Client) State(ctx context.Context) (io.ReadCloser, error) {
	body, err := encode(fleet.CreateBackupRequest{})
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.CreateBackup.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return nil, err
	}
	return res.Body, nil
}
