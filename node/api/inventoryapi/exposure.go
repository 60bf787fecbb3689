package inventoryapi

import (
	"bytes"
	"context"
	"encoding/json"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/spec/advisory"
	"fleet/raftfsm/state"
)

// Exposure reports which vulnerabilities affect the visible hosts.
func (h *Handlers) Exposure(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	if req.CVE != "" {
		if err := advisory.CheckID(req.CVE); err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime)
	defer cancel()
	q, err := h.buildQuestion(ctx, c, store, &fleet.QueryInventoryRequest{Only: req.Only})
	if err != nil {
		return nil, err
	}
	return h.InventoryDB.Exposure(ctx, q, req)
}

// DescribeExposure streams its result, which can exceed the limit of a plain response.
func (h *Handlers) DescribeExposure(ctx context.Context, c *apicall.Call, req *fleet.DescribeExposureRequest) error {
	if err := c.ReadScope(ctx); err != nil {
		return err
	}
	result, err := h.Exposure(ctx, c, c.Scope.Store, req)
	if err != nil {
		return err
	}

	b, err := json.Marshal(result)
	if err != nil {
		return err
	}
	c.Writer.Header().Set("Content-Type", "application/json")
	return c.Copy(bytes.NewReader(b))
}
