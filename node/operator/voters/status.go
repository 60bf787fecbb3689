package voters

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// Status returns the state of the fleet. Without a quorum, it can return a stale result
// together with the error (see ReadAnyway).
func Status(ctx context.Context, api *client.Client) (*fleet.GetStatusResult, error) {
	return ReadAnyway(ctx, api, ops.GetStatus, fleet.GetStatusRequest{})
}

// ReadAnyway performs a read, and falls back to a stale read if there is no quorum. In that
// case it returns both the error and, if a voter responds, that voter's view.
func ReadAnyway[Req, Resp any](ctx context.Context, api *client.Client, op ops.Op[Req, Resp], req Req) (*Resp, error) {
	resp := new(Resp)
	err := op.Call(ctx, api, req, resp)
	if err == nil {
		return resp, nil
	}
	if fleet.KindOf(err) != fleet.NoQuorum {
		return nil, err
	}

	if staleErr := op.CallStale(ctx, api, req, resp); staleErr != nil {
		return nil, err
	}
	return resp, err
}
