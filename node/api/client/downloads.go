package client

// This file has reads whose responses can exceed MaxResponse. Unlike Call, they read the response
// as a stream, and make only one attempt.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/trust/ops"
)

// TotalHeader, in a GetCommandOutput response, is the number of bytes that the step wrote.
// Fewer may have been stored.
const TotalHeader = "Fleet-Total"

// Output is the stored part of one stream. Total is the number of bytes that the step wrote.
type Output struct {
	io.ReadCloser
	Total uint64
}

// Output opens the bytes of one stream of one step on one node. The caller
// closes it.
func (c *Client) Output(ctx context.Context, req fleet.GetCommandOutputRequest) (*Output, error) {
	body, err := encode(req)
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.GetCommandOutput.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return nil, err
	}

	out := &Output{ReadCloser: res.Body}
	if text := res.Header.Get(TotalHeader); text != "" {
		if out.Total, err = strconv.ParseUint(text, 10, 64); err != nil {
			return nil, errors.Join(fmt.Errorf("response to GetCommandOutput: %w", err), res.Body.Close())
		}
	}
	return out, nil
}

// Manifest streams the list of a definition's stored files, as JSON. The caller must close it.
func (c *Client) Manifest(ctx context.Context, req fleet.GetManifestRequest) (io.ReadCloser, error) {
	body, err := encode(req)
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.GetManifest.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return nil, err
	}
	return res.Body, nil
}

// maxExposure is the size limit of a DescribeExposure response, in bytes.
const maxExposure = 256 << 20

// Exposure returns the vulnerabilities of the hosts.
func (c *Client) Exposure(ctx context.Context, req fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	body, err := encode(req)
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.DescribeExposure.Name, body: body, stale: c.opts.Stale})
	if err != nil {
		return nil, err
	}

	result := new(fleet.DescribeExposureResult)
	err = json.NewDecoder(bounded.Reader(res.Body, maxExposure)).Decode(result)
	return result, errors.Join(err, res.Body.Close())
}

// Recording streams a session's encrypted recording. The caller must close it.
func (c *Client) Recording(ctx context.Context, id fleet.CommandID) (io.ReadCloser, error) {
	body, err := encode(fleet.ReplaySessionRequest{CommandId: string(id)})
	if err != nil {
		return nil, err
	}
	res, err := c.post(ctx, request{operation: ops.ReplaySession.Name, body: body})
	if err != nil {
		return nil, err
	}
	return res.Body, nil
}
