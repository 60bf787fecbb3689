package api

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"fleet/node/api/client"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// inProcessReads are the only operations that Reader serves.
var inProcessReads = map[string]func(context.Context, *call) (any, error){
	ops.DescribeDefinitions.Name:      inProcessRead(describeDefinitions),
	ops.DescribeAssociations.Name:     inProcessRead(describeAssociations),
	ops.DescribeAssociationHosts.Name: inProcessRead(describeAssociationHosts),
	ops.DescribePatchRuns.Name:        inProcessRead(describePatchRuns),
	ops.QueryInventory.Name:           inProcessRead(queryInventory),
	ops.DescribeExposure.Name:         inProcessRead(exposure),
}

func inProcessRead[Req, Resp any](
	f func(context.Context, *call, *state.Store, *Req) (*Resp, error),
) func(context.Context, *call) (any, error) {
	return func(ctx context.Context, c *call) (any, error) {
		req, err := decode[Req](c.body)
		if err != nil {
			return nil, err
		}
		return f(ctx, c, c.scope.Store, req)
	}
}

// ComplianceReader returns a read-only, in-process client with which the agent evaluates
// compliance for the whole fleet, from this voter's own state. It is not reachable over the
// network.
func (s *Server) ComplianceReader() *client.Client {
	return s.Reader(&fleet.Operator{Name: "(agent)", May: []string{policy.Read}})
}

// Reader is ComplianceReader with the permissions of a principal.
func (s *Server) Reader(by *fleet.Operator) *client.Client { return client.InProcess(inProcess{s, by}) }

type inProcess struct {
	server *Server
	reader *fleet.Operator
}

func (p inProcess) RoundTrip(req *http.Request) (*http.Response, error) {
	defer req.Body.Close()

	operation := strings.TrimPrefix(req.URL.Path, client.PathPrefix)
	serve := inProcessReads[operation]
	if serve == nil {
		return nil, fleet.Errorf(fleet.Denied, "%s requires an operator credential", operation)
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}

	store, err := p.server.cfg.Control.Read(req.Context(), true)
	if err != nil {
		return nil, err
	}
	c := &call{Server: p.server, stale: true, body: body, scope: scope.New(store.Snapshot(), p.reader)}
	result, err := serve(req.Context(), c)
	if err != nil {
		if fleet.KindOf(err) == fleet.Other { // wrap plain errors, which the client would retry as a broken connection
			err = fleet.Errorf(fleet.Other, "%s: %w", operation, err)
		}
		return nil, err
	}

	answer, err := json.Marshal(result)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(answer))}, nil
}
