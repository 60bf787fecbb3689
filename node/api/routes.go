package api

import (
	"context"
	"encoding/base64"
	"net/http"
	"slices"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// routes returns the handler of each operation.
func (s *Server) routes() []route {
	h := s.handlers
	return slices.Concat(s.signedRoutes(), []route{
		readRoute(ops.CheckAccess, h.access.CheckAccess),
		readRoute(ops.DescribeHostAccess, h.access.DescribeHostAccess),
		readRoute(ops.GetCallerIdentity, h.access.GetCallerIdentity),
		readRoute(ops.DescribeOperators, h.access.DescribeOperators),
		readRoute(ops.DescribeLeases, h.access.DescribeLeases),
		readRoute(ops.PlanLogin, h.access.PlanLogin),
		readRoute(ops.ReportRefusedLogin, h.access.ReportRefusedLogin),

		readRoute(ops.DescribeAssociations, h.associations.DescribeAssociations),
		readRoute(ops.DescribeAssociationHosts, h.associations.DescribeAssociationHosts),
		readRoute(ops.DescribeAssociationRuns, h.associations.DescribeAssociationRuns),
		readRoute(ops.DescribeAssociationHistory, h.associations.DescribeAssociationHistory),

		streamRoute(ops.ListAudit, h.audit.ListAudit),
		streamRoute(ops.ListPastAccess, h.audit.ListPastAccess),
		streamRoute(ops.ExportAudit, h.audit.ExportAudit),
		streamRoute(ops.VerifyAudit, h.audit.VerifyAudit),
		streamRoute(ops.ListEvents, h.audit.ListEvents),

		streamRoute(ops.CreateBackup, h.backups.CreateBackup),
		readRoute(ops.DescribeBackupSchedules, h.backups.DescribeBackupSchedules).requiring(ops.ScheduleBackup.Operation),
		readRoute(ops.PlanResume, h.backups.PlanResume).requiring(ops.ResumeAutomation.Operation),

		readRoute(ops.ListCommands, h.commands.ListCommands),
		readRoute(ops.ListCommandInvocations, h.commands.ListCommandInvocations),
		readRoute(ops.GetCommandInvocation, h.commands.GetCommandInvocation),
		streamRoute(ops.GetCommandOutput, h.commands.GetCommandOutput),
		readRoute(ops.DescribePatchRuns, h.commands.DescribePatchRuns),
		streamRoute(ops.WatchCommand, h.commands.WatchCommand),

		readRoute(ops.DescribeCoverage, h.coverage.DescribeCoverage),
		readRoute(ops.PreviewChanges, h.coverage.PreviewChanges),
		readRoute(ops.DescribeDependents, h.coverage.DescribeDependents),

		readRoute(ops.DescribeDefinitions, h.definitions.DescribeDefinitions),
		readRoute(ops.DescribeNotifications, h.definitions.DescribeNotifications),
		readRoute(ops.TestNotification, h.definitions.TestNotification).withTimeout(testTime),
		readRoute(ops.DescribeStores, h.definitions.DescribeStores),
		streamRoute(ops.GetManifest, h.definitions.GetManifest),

		readRoute(ops.DescribeExecutions, h.executions.DescribeExecutions),
		readRoute(ops.DescribeRunbooks, h.executions.DescribeRunbooks),
		readRoute(ops.DescribeWindows, h.executions.DescribeWindows),

		readRoute(ops.DescribeActivations, h.hosts.DescribeActivations),
		readRoute(ops.DescribeInstanceInformation, h.hosts.DescribeInstanceInformation),
		readRoute(ops.ListTagsForResource, h.hosts.ListTagsForResource),
		readRoute(ops.DescribeNodes, h.hosts.DescribeNodes),
		readRoute(ops.DescribeTargets, h.hosts.DescribeTargets),

		streamRoute(ops.DescribeExposure, h.inventory.DescribeExposure),
		readRoute(ops.QueryInventory, h.inventory.QueryInventory),
		readRoute(ops.CollectInventory, h.inventory.CollectInventory),

		readRoute(ops.DescribeGossipKey, h.quorum.DescribeGossipKey).requiring(ops.RotateGossipKey.Operation),
		route{name: ops.DescribeProgram.Name, time: apicall.ReadTime, serve: withDecodedBody(h.quorum.DescribeProgram)}.
			requiring(ops.PutProgram),
		{name: ops.PutProgram.Name, time: upload, serve: h.quorum.PutProgram},
		readRoute(ops.DescribeQuorum, h.quorum.DescribeQuorum),
		readRoute(ops.GetTrust, h.quorum.GetTrust),
		readRoute(ops.GetCandidate, h.quorum.GetCandidate).requiring(ops.ChangeQuorum.Operation),
		readRoute(ops.DescribeRootKey, h.quorum.DescribeRootKey).requiring(ops.ChangeQuorum.Operation),

		readRoute(ops.DescribeSecretKey, h.secrets.DescribeSecretKey),
		readRoute(ops.GetSecrets, h.secrets.GetSecrets),
		readRoute(ops.CompareSecret, h.secrets.CompareSecret),

		{name: ops.StartSession.Name, time: stream, serve: h.sessions.StartSession},
		streamRoute(ops.ReplaySession, h.sessions.ReplaySession),
		readRoute(ops.ListSessionSummaries, h.sessions.ListSessionSummaries),

		readRoute(ops.GetStatus, h.status.GetStatus),
	})
}

// Special values of route.time, for handlers that manage their own deadlines: streamed
// responses and streamed uploads.
const (
	stream time.Duration = 0
	upload time.Duration = -1
)

// route connects an operation to its handler.
type route struct {
	name  string
	time  time.Duration // timeout for the whole request
	serve func(ctx context.Context, c *apicall.Call) error
}

// signedRoutes returns the routes of all changes. They share one handler, because package statewriter decides them.
func (s *Server) signedRoutes() (all []route) {
	for _, op := range ops.All {
		if op == ops.ChangeQuorum.Operation {
			all = append(all, route{name: op.Name, time: membershipTime, serve: s.mutate})
		} else if op.Class == ops.Signed {
			all = append(all, route{name: op.Name, time: mutateTime, serve: s.mutate})
		}
	}
	return all
}

// withTimeout returns the route with another timeout.
func (r route) withTimeout(limit time.Duration) route {
	r.time = limit
	return r
}

// requiring returns the route with an additional check: the caller must have the permission for op.
func (r route) requiring(op ops.Operation) route {
	serve := func(ctx context.Context, c *apicall.Call) error {
		if err := c.Scope.Require(r.name, op.Name); err != nil {
			return err
		}
		return r.serve(ctx, c)
	}
	return route{name: r.name, time: r.time, serve: serve}
}

func pathOf(operation string) string { return client.PathPrefix + operation }

func (s *Server) notFound(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		respond.Error(w, fleet.Errorf(fleet.Invalid, "operations require POST, not %.16q", r.Method))
		return
	}
	respond.Error(w, fleet.Errorf(fleet.NotFound, "there is no operation at %.80q", r.URL.Path).Because(fleet.UnknownOperation))
}

// mutate forwards a signed request unmodified.
func (s *Server) mutate(ctx context.Context, c *apicall.Call) error {
	proof, err := base64.RawURLEncoding.DecodeString(c.Header.Get(client.ProofHeader))
	if err != nil || len(proof) == 0 || len(proof) > identity.MaxProof {
		return fleet.Errorf(fleet.Unauthenticated, "%s requires a proof in the %s header", c.Op.Name, client.ProofHeader)
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	if p.Operator != c.Caller.Operator {
		return fleet.Errorf(fleet.Unauthenticated, "the request is signed by %q, but the connection belongs to %q",
			p.Operator, c.Caller.Operator)
	}

	if c.Op == ops.ApplyChange.Operation {
		if err := checkBasisReadable(ctx, c); err != nil {
			return err
		}
	}

	response, err := s.cfg.StateWriter.Mutate(statewriter.WithSource(ctx, c.Request.RemoteAddr), c.Op.Name, c.Body, proof)
	if err != nil {
		return err
	}
	return c.WriteEncoded(response)
}

// readRoute returns a route for a handler that computes its response from the state and the request.
func readRoute[Req, Resp any](op ops.Op[Req, Resp], f func(context.Context, *apicall.Call, *state.Store, *Req) (*Resp, error)) route {
	serve := func(ctx context.Context, c *apicall.Call, req *Req) error {
		if err := c.ReadScope(ctx); err != nil {
			return err
		}
		resp, err := f(ctx, c, c.Scope.Store, req)
		if err != nil {
			return err
		}
		return c.WriteJSON(resp)
	}
	return route{name: op.Name, time: apicall.ReadTime, serve: withDecodedBody(serve)}
}

// streamRoute returns a route for a handler that writes its own response and sets its own deadlines.
func streamRoute[Req any](op ops.Stream[Req], f func(context.Context, *apicall.Call, *Req) error) route {
	return route{name: op.Name, time: stream, serve: withDecodedBody(f)}
}

// withDecodedBody wraps f in a handler that first decodes the request body into a Req.
func withDecodedBody[Req any](f func(context.Context, *apicall.Call, *Req) error) func(context.Context, *apicall.Call) error {
	return func(ctx context.Context, c *apicall.Call) error {
		req, err := apicall.Decode[Req](c.Body)
		if err != nil {
			return err
		}
		return f(ctx, c, req)
	}
}
