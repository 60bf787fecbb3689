package api

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/scope"
	"fleet/node/feature/events"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// inProcessReads returns the only operations that Reader serves.
func (h *handlers) inProcessReads() map[string]func(context.Context, *apicall.Call) (any, error) {
	return map[string]func(context.Context, *apicall.Call) (any, error){
		ops.DescribeDefinitions.Name:      inProcessRead(h.definitions.DescribeDefinitions),
		ops.DescribeAssociations.Name:     inProcessRead(h.associations.DescribeAssociations),
		ops.DescribeAssociationHosts.Name: inProcessRead(h.associations.DescribeAssociationHosts),
		ops.DescribePatchRuns.Name:        inProcessRead(h.commands.DescribePatchRuns),
		ops.QueryInventory.Name:           inProcessRead(h.inventory.QueryInventory),
		ops.DescribeExposure.Name:         inProcessRead(h.inventory.Exposure),
	}
}

func inProcessRead[Req, Resp any](
	f func(context.Context, *apicall.Call, *state.Store, *Req) (*Resp, error),
) func(context.Context, *apicall.Call) (any, error) {
	return func(ctx context.Context, c *apicall.Call) (any, error) {
		req, err := apicall.Decode[Req](c.Body)
		if err != nil {
			return nil, err
		}
		return f(ctx, c, c.Scope.Store, req)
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

// inProcess is an http.RoundTripper that calls handlers directly, without a connection or quota.
type inProcess struct {
	server *Server
	reader *fleet.Operator
}

func (p inProcess) RoundTrip(req *http.Request) (*http.Response, error) {
	defer req.Body.Close()

	operation := strings.TrimPrefix(req.URL.Path, client.PathPrefix)
	reads := p.server.handlers.inProcessReads()
	serve := reads[operation]
	if serve == nil {
		return nil, fleet.Errorf(fleet.Denied, "%s requires an operator credential", operation)
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}

	store, err := p.server.cfg.StateWriter.Read(req.Context(), true)
	if err != nil {
		return nil, err
	}
	c := apicall.InProcess(p.server.voter, scope.New(store.Snapshot(), p.reader), body)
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

// Warnings returns the warnings that GetStatus gives an administrator, from a snapshot of this voter's state.
func (s *Server) Warnings(ctx context.Context, store *state.Store) (fleet.WarningList, error) {
	return s.handlers.status.Warnings(ctx, store)
}

// StandingWarnings returns the warnings about standing work, without contacting other voters.
func (s *Server) StandingWarnings(ctx context.Context, store *state.Store) []fleet.Warning {
	return s.handlers.status.StandingWarnings(ctx, store)
}

// Observe returns the offline hosts, and the warnings per host.
func (s *Server) Observe(ctx context.Context, store *state.Store) (events.Observation, error) {
	return s.handlers.status.Observe(ctx, store)
}
