package api

import (
	"bytes"
	"context"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/raftfsm/state"
)

func exposure(ctx context.Context, c *call, store *state.Store,
	req *fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	if req.CVE != "" {
		if err := advisory.CheckID(req.CVE); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, readTime)
	defer cancel()
	q, err := c.question(ctx, store, &fleet.QueryInventoryRequest{Only: req.Only})
	if err != nil {
		return nil, err
	}
	return c.cfg.Facts.Exposure(ctx, q, req)
}

// describeExposure streams its result, which can exceed the limit of a plain response.
func describeExposure(ctx context.Context, c *call, req *fleet.DescribeExposureRequest) error {
	if err := c.readScope(ctx); err != nil {
		return err
	}
	result, err := exposure(ctx, c, c.scope.Store, req)
	if err != nil {
		return err
	}

	b, err := json.Marshal(result)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "application/json")
	return c.copy(bytes.NewReader(b))
}
