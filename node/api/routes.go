package api

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/respond"
	"fleet/node/api/scope"
	"fleet/node/cluster/control"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/quota"
	"fleet/node/lib/wire"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// routes has the handler of each operation.
var routes = slices.Concat(signedRoutes(), auditRoutes, eventRoutes, notificationRoutes, []route{
	read(ops.GetCallerIdentity, getCallerIdentity),
	read(ops.DescribeInstanceInformation, describeInstanceInformation),
	read(ops.DescribeNodes, describeNodes),
	read(ops.ListTagsForResource, listTagsForResource),
	read(ops.DescribeActivations, describeActivations),
	read(ops.DescribeOperators, describeOperators),
	read(ops.DescribeLeases, describeLeases),
	read(ops.PlanLogin, planLogin),
	read(ops.DescribeDependents, describeDependents),
	read(ops.CheckAccess, checkAttempt),
	read(ops.DescribeHostAccess, describeHostAccess),
	read(ops.DescribeTargets, describeTargets),
	read(ops.DescribeDefinitions, describeDefinitions),
	read(ops.DescribeStores, describeStores),
	read(ops.DescribeWindows, describeWindows),
	read(ops.DescribeCoverage, describeCoverage),
	read(ops.PreviewChanges, previewChanges),
	read(ops.DescribeRunbooks, describeRunbooks),
	read(ops.DescribeAssociations, describeAssociations),
	read(ops.DescribeAssociationHosts, describeAssociationHosts),
	read(ops.DescribeAssociationRuns, describeAssociationRuns),
	read(ops.DescribeExecutions, describeExecutions),
	read(ops.DescribePatchRuns, describePatchRuns),
	read(ops.ListCommands, listCommands),
	read(ops.ListCommandInvocations, listCommandInvocations),
	read(ops.ListSessionSummaries, listSessionSummaries),
	read(ops.GetCommandInvocation, getCommandInvocation),
	read(ops.QueryInventory, queryInventory),
	read(ops.CollectInventory, collectInventory),
	read(ops.DescribeQuorum, describeQuorum),
	read(ops.DescribeGossipKey, describeGossipKey).requiring(ops.RotateGossipKey.Operation),
	read(ops.DescribeSecretKey, describeSecretKey),
	read(ops.GetSecrets, getSecrets),
	read(ops.CompareSecret, compareSecret),
	read(ops.DescribeBackupSchedules, describeBackupSchedules).requiring(ops.ScheduleBackup.Operation),
	read(ops.GetStatus, getStatus),
	read(ops.GetTrust, getTrust),
	read(ops.DescribeRootKey, describeRootKey).requiring(ops.ChangeQuorum.Operation),
	read(ops.PlanResume, planResume).requiring(ops.ResumeAutomation.Operation),
	read(ops.GetCandidate, getCandidate).requiring(ops.ChangeQuorum.Operation),

	route{ops.DescribeProgram.Name, readTime, decoded(describeProgram)}.requiring(ops.PutProgram),
	{ops.PutProgram.Name, upload, putProgram},

	streamed(ops.WatchCommand, watchCommand),
	streamed(ops.GetCommandOutput, getCommandOutput),
	streamed(ops.GetManifest, getManifest),
	streamed(ops.DescribeExposure, describeExposure),
	streamed(ops.CreateBackup, createBackup),
	{ops.StartSession.Name, stream, startSession},
	streamed(ops.ReplaySession, replaySession),
})

// Special values of route.time, for handlers that manage their own deadlines: streamed
// responses and streamed uploads.
const (
	stream time.Duration = 0
	upload time.Duration = -1
)

type route struct {
	name  string
	time  time.Duration // timeout for the whole request
	serve func(ctx context.Context, c *call) error
}

func signedRoutes() (all []route) {
	for _, op := range ops.All {
		if op == ops.ChangeQuorum.Operation {
			all = append(all, route{op.Name, membershipTime, mutate})
		} else if op.Class == ops.Signed {
			all = append(all, route{op.Name, mutateTime, mutate})
		}
	}
	return all
}

func (r route) withTimeout(limit time.Duration) route { return route{r.name, limit, r.serve} }

// requiring restricts a read about the whole fleet to the callers that scope.require accepts.
func (r route) requiring(op ops.Operation) route {
	return route{r.name, r.time, func(ctx context.Context, c *call) error {
		if err := c.scope.Require(r.name, op.Name); err != nil {
			return err
		}
		return r.serve(ctx, c)
	}}
}

// call is one request.
type call struct {
	*Server
	op     ops.Operation
	req    *http.Request // an upload handler reads the body itself
	caller caller
	scope  *scope.Scope // based on the local state until readScope replaces it
	stale  bool
	body   []byte
	header http.Header
	w      *trackedWriter
	rc     *http.ResponseController

	releaseSlot func() // frees the request's slot in its quota, if it still holds one

	action  string // for the audit trail, if it is not the operation
	target  string // for the audit trail, if the body does not name it
	outcome string // already recorded in the audit trail; "" if none
}

func pathOf(operation string) string { return client.PathPrefix + operation }

func (s *Server) notFound(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		respond.Error(w, fleet.Errorf(fleet.Invalid, "operations require POST, not %.16q", r.Method))
		return
	}
	respond.Error(w, fleet.Errorf(fleet.NotFound, "there is no operation at %.80q", r.URL.Path).Because(fleet.UnknownOperation))
}

// wrap adds the behavior common to all operations: authorization, limits, timeouts, logging
// and error responses.
func (s *Server) wrap(op ops.Operation, r route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		began := time.Now()
		req = req.WithContext(clientaddr.With(req.Context(), req.Header.Get(client.AddressHeader)))
		who, _ := req.Context().Value(callerKey{}).(caller)

		tracked := &trackedWriter{ResponseWriter: w}
		c := &call{
			Server:      s,
			op:          op,
			req:         req,
			caller:      who,
			header:      req.Header,
			w:           tracked,
			rc:          http.NewResponseController(w),
			stale:       req.Header.Get(client.ConsistencyHeader) == client.ConsistencyStale,
			releaseSlot: func() {},
		}
		tracked.before = func() {
			c.releaseSlot() // a client that reads slowly must not keep others waiting
			c.noteSuccess()
		}

		err := c.run(req, r)
		if err == nil {
			c.noteSuccess()
		} else {
			c.noteFailure(err)
		}
		c.logResult(began, err)
		if err == nil {
			return
		}

		if tracked.began.Load() {
			// Part of the response was already sent. Abort the connection, so that the client sees that it
			// is incomplete.
			panic(http.ErrAbortHandler)
		}
		respond.Error(tracked, err)
	})
}

// logResult logs a finished request, at a level that depends on its operation and error.
func (c *call) logResult(began time.Time, err error) {
	dur := time.Since(began)
	line := []any{
		"operation", c.op.Name,
		"operator", c.caller.operator,
		"target", targetOf(c.body),
		"addr", c.req.RemoteAddr,
		"dur", dur,
	}
	if c.caller.parent != "" {
		line = append(line, "parent", c.caller.parent)
	}

	kind := fleet.KindOf(err)
	refused := c.op.Class == ops.Signed || kind == fleet.Denied || kind == fleet.Unauthenticated
	switch {
	case err == nil && c.op.Class.Granted():
		c.cfg.Logger.Info("operation done", line...)
	case err == nil:
		c.cfg.Logger.Debug("operation", line...)
	case kind == fleet.Other && c.req.Context().Err() == nil:
		// The client gets only "internal error", so this line is the one record of the cause.
		c.cfg.Logger.Error("operation failed", append(line, "err", err)...)
	case refused && c.refusalLogRate.Take(c.caller.quotaKey, began) == 0:
		c.cfg.Logger.Info("operation refused", append(line, "err", err)...)
	default:
		c.cfg.Logger.Debug("operation", append(line, "err", err)...)
	}
}

// run authorizes a request and calls its handler. It converts a handler panic to an error.
func (c *call) run(req *http.Request, r route) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()

	// The body of an upload has no names, so its digest is its target in the audit trail.
	if r.time == upload {
		if d, err := fleet.ParseDigest(c.header.Get(client.DigestHeader)); err == nil {
			c.target = d.String()
		}
	}

	if err := c.authorize(req.Context()); err != nil {
		// A denial counts against the rate too, but stays a denial for the audit trail.
		withinRate := c.checkRate(c.caller) == nil
		if withinRate && r.time != upload {
			c.body, _ = io.ReadAll(http.MaxBytesReader(c.w.ResponseWriter, req.Body, maxBody)) // read only to log the request's target
		}
		return err
	}

	if err := c.checkRate(c.caller); err != nil {
		return err
	}
	if r.time != upload {
		if err := c.readBody(); err != nil {
			return err
		}
	}

	// Wait after reading the body: only then does net/http notice that a client has disconnected.
	ctx := req.Context()
	if err := c.awaitSlot(ctx); err != nil {
		return err
	}
	defer c.releaseSlot()

	if r.time != stream && r.time != upload {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.time)
		defer cancel()
		if err := c.rc.SetWriteDeadline(time.Now().Add(r.time + writeTimeout)); err != nil {
			return fmt.Errorf("set write deadline: %w", err)
		}
	}
	return r.serve(ctx, c)
}

// readBody sets c.body.
func (c *call) readBody() (err error) {
	c.body, err = io.ReadAll(http.MaxBytesReader(c.w.ResponseWriter, c.req.Body, maxBody))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return fleet.Errorf(fleet.TooLarge, "the request exceeds %d bytes", maxBody)
	}
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "the request is truncated")
	}

	// Clear the read deadline, which would cancel a long operation: net/http keeps reading to
	// detect client disconnects.
	if err := c.rc.SetReadDeadline(time.Time{}); err != nil {
		return fmt.Errorf("clear read deadline: %w", err)
	}
	return nil
}

// refusalRate limits logging of rejected requests per operator, so that a client that retries
// forever cannot fill the log.
var refusalRate = quota.Rate{PerSecond: 0.1, Burst: 50}

// maxTarget limits the length of the target field in a log line.
const maxTarget = 200

// targetOf returns the names and IDs in a request, for logging. It never includes values.
func targetOf(body []byte) string {
	text := strings.Join(namesOf(body), " ")
	if len(text) > maxTarget {
		text = strings.ToValidUTF8(text[:maxTarget], "") + "…"
	}
	return text
}

// namesOf returns the names and IDs in the body of any request.
func namesOf(body []byte) []string {
	var names struct {
		Name, InstanceId, ResourceId, CommandId, ActivationId, DocumentName, DefaultInstanceName, ExecutionId, Path, Host string

		InstanceIds []string
		Names       []string
		Nodes       []string
		Targets     []fleet.Target
		Items       []struct{ Name string }
		Candidates  []struct{ InstanceId string }
		Remove      json.RawMessage // a host list in a quorum change, or a bool in a backup schedule

		Request []byte // nested signed request for definitions
	}
	_ = json.Unmarshal(body, &names) // an unparsable request is rejected anyway, and has no names
	if names.Request != nil {
		return namesOf(names.Request)
	}

	all := []string{
		names.Name, names.InstanceId, names.ResourceId, names.CommandId, names.ActivationId,
		names.DocumentName, names.DefaultInstanceName, names.ExecutionId, names.Path, names.Host,
	}
	all = slices.Concat(all, names.InstanceIds, names.Names, names.Nodes)
	for _, t := range names.Targets {
		all = append(all, t.Key+"="+strings.Join(t.Values, ","))
	}
	for _, item := range names.Items {
		all = append(all, item.Name)
	}
	for _, host := range names.Candidates {
		all = append(all, host.InstanceId)
	}

	var removed []string
	_ = json.Unmarshal(names.Remove, &removed)
	all = append(all, removed...)
	return slices.DeleteFunc(all, func(s string) bool { return s == "" })
}

// trackedWriter records whether the response has started.
type trackedWriter struct {
	http.ResponseWriter
	began  atomic.Bool
	before func() // runs before the first byte
}

func (t *trackedWriter) begin() {
	if !t.began.Load() && t.before != nil {
		t.before()
	}
	t.began.Store(true)
}

func (t *trackedWriter) WriteHeader(status int) {
	t.begin()
	t.ResponseWriter.WriteHeader(status)
}

func (t *trackedWriter) Write(b []byte) (int, error) {
	t.begin()
	return t.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController find the connection.
func (t *trackedWriter) Unwrap() http.ResponseWriter { return t.ResponseWriter }

// mutate forwards a signed request unmodified.
func mutate(ctx context.Context, c *call) error {
	proof, err := base64.RawURLEncoding.DecodeString(c.header.Get(client.ProofHeader))
	if err != nil || len(proof) == 0 || len(proof) > identity.MaxProof {
		return fleet.Errorf(fleet.Unauthenticated, "%s requires a proof in the %s header", c.op.Name, client.ProofHeader)
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	if p.Operator != c.caller.operator {
		return fleet.Errorf(fleet.Unauthenticated, "the request is signed by %q, but the connection belongs to %q",
			p.Operator, c.caller.operator)
	}

	response, err := c.cfg.Control.Mutate(control.WithSource(ctx, c.req.RemoteAddr), c.op.Name, c.body, proof)
	if err != nil {
		return err
	}
	return c.write(response)
}

// read returns a route for a handler that computes its response from the state and the request.
func read[Req, Resp any](op ops.Op[Req, Resp], f func(context.Context, *call, *state.Store, *Req) (*Resp, error)) route {
	return route{op.Name, readTime, decoded(func(ctx context.Context, c *call, req *Req) error {
		if err := c.readScope(ctx); err != nil {
			return err
		}
		resp, err := f(ctx, c, c.scope.Store, req)
		if err != nil {
			return err
		}
		return c.writeJSON(resp)
	})}
}

func streamed[Req any](op ops.Stream[Req], f func(context.Context, *call, *Req) error) route {
	return route{op.Name, stream, decoded(f)}
}

// decoded wraps f in a handler that first decodes the request body into a Req.
func decoded[Req any](f func(context.Context, *call, *Req) error) func(context.Context, *call) error {
	return func(ctx context.Context, c *call) error {
		req, err := decode[Req](c.body)
		if err != nil {
			return err
		}
		return f(ctx, c, req)
	}
}

func decode[Req any](body []byte) (*Req, error) {
	req := new(Req)
	if err := wire.StrictJSON(body, req); err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", "cannot parse the request: %v", err)
	}
	return req, nil
}

func (c *call) write(response []byte) error {
	c.w.Header().Set("Content-Type", "application/json")
	if _, err := c.w.Write(response); err != nil {
		return fleet.Errorf(fleet.Unavailable, "write response: %w", err)
	}
	return nil
}

// scopeIn returns the caller's scope in a state.
func (c *call) scopeIn(store *state.Store) (*scope.Scope, error) {
	by, err := c.principal(store, c.caller)
	if err != nil {
		return nil, err
	}
	return scope.New(store, by), nil
}

// readScope sets c.scope to a snapshot with the consistency that the caller asked for.
func (c *call) readScope(ctx context.Context) error {
	store, err := c.cfg.Control.Read(ctx, c.stale)
	if err != nil {
		return err
	}
	c.scope, err = c.scopeIn(store.Snapshot())
	return err
}
