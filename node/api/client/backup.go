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
	return c.streamBackup(ctx, fleet.CreateBackupRequest{})
}

// BackupFile streams a stored file that a manifest lists, or the manifest itself. The caller must
// verify its digest, and close the reader.
func (c *Client) BackupFile(ctx context.Context, manifest, file fleet.Digest) (io.ReadCloser, error) {
	return c.streamBackup(ctx, fleet.CreateBackupRequest{Manifest: manifest.String(), File: file.String()})
}

func (c *Client) streamBackup(ctx context.Context, req fleet.CreateBackupRequest) (io.ReadCloser, error) {
	body, err := encode(req)
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.CreateBackup.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return nil, err
	}
	return res.Body, nil
}
