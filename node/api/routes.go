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
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/control"
	"fleet/node/fleet"
	"fleet/node/identity"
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
	read(ops.DescribeTargets, describeTargets),
	read(ops.DescribeDefinitions, describeDefinitions),
	read(ops.DescribeWindows, describeWindows),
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
	streamed(ops.CreateBackup, createBackup),
	{ops.StartSession.Name, stream, startSession},
	streamed(ops.ReplaySession, replaySession),
})

// Times of a route that bounds itself: one that answers a stream, and one that
// takes one.
const (
	stream time.Duration = 0
	upload time.Duration = -1
)

type route struct {
	name  string
	time  time.Duration // for the whole work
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

func (r route) within(limit time.Duration) route { return route{r.name, limit, r.serve} }

// requiring restricts a read about the whole fleet to the callers that scope.require accepts.
func (r route) requiring(op ops.Operation) route {
	return route{r.name, r.time, func(ctx context.Context, c *call) error {
		if err := c.scope.require(r.name, op.Name); err != nil {
			return err
		}
		return r.serve(ctx, c)
	}}
}

// call is one request.
type call struct {
	*Server
	op     ops.Operation
	req    *http.Request // of an upload: its body is the handler's to read
	caller caller
	scope  *scope // in this host's state; read replaces it
	stale  bool
	body   []byte
	header http.Header
	w      *trackedWriter
	rc     *http.ResponseController

	action  string // for the audit trail, if it is not the operation
	target  string // for the audit trail, if the body does not name it
	outcome string // that the trail has
}

func pathOf(operation string) string { return client.PathPrefix + operation }

func (s *Server) notFound(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		writeError(w, fleet.Errorf(fleet.Invalid, "operations require POST, not %.16q", r.Method))
		return
	}
	writeError(w, fleet.Errorf(fleet.NotFound, "there is no operation at %.80q", r.URL.Path).Because(fleet.UnknownOperation))
}

// wrap is what all operations share: authorisation, limits, times, the log and
// the form of errors.
func (s *Server) wrap(op ops.Operation, r route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		began := time.Now()
		who, _ := req.Context().Value(callerKey{}).(caller)
		tracked := &trackedWriter{ResponseWriter: w}
		c := &call{
			Server: s, op: op, req: req, caller: who, header: req.Header, w: tracked, rc: http.NewResponseController(w),
			stale: req.Header.Get(client.ConsistencyHeader) == client.ConsistencyStale,
		}
		tracked.before = c.noteSuccess
		err := c.run(req, r)
		if err == nil {
			c.noteSuccess()
		} else {
			c.noteFailure(err)
		}
		dur := time.Since(began)
		line := []any{"operation", op.Name, "operator", who.operator, "target", targetOf(c.body), "addr", req.RemoteAddr, "dur", dur}
		if who.parent != "" {
			line = append(line, "parent", who.parent)
		}
		switch kind := fleet.KindOf(err); {
		case err == nil && op.Class.Granted():
			s.cfg.Logger.Info("operation done", line...)
		case err == nil:
			s.cfg.Logger.Debug("operation", line...)
		case kind == fleet.Other && req.Context().Err() == nil:
			s.cfg.Logger.Error("operation failed", append(line, "err", err)...)
		case (op.Class == ops.Signed || kind == fleet.Denied || kind == fleet.Unauthenticated) && s.noted.Take(who.payer, began) == 0:
			s.cfg.Logger.Info("operation refused", append(line, "err", err)...)
		default:
			s.cfg.Logger.Debug("operation", append(line, "err", err)...)
		}
		switch {
		case err == nil:
		case !tracked.began:
			writeError(tracked, err)
		default:
			// Half an answer went out: only a broken connection says that it
			// is not a whole one.
			panic(http.ErrAbortHandler)
		}
	})
}

// run is one operation between the wrapper and its handler; a panic of the
// handler becomes an error of this request.
func (c *call) run(req *http.Request, r route) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	if d, err := fleet.ParseDigest(c.header.Get(client.DigestHeader)); err == nil && r.time == upload {
		c.target = d.String()
	}
	if err := c.authorize(req.Context()); err != nil {
		if r.time != upload {
			c.body, _ = io.ReadAll(http.MaxBytesReader(c.w.ResponseWriter, req.Body, maxBody)) // the log says what it was for
		}
		return err
	}
	if err := c.refuseOver(c.caller); err != nil {
		return err
	}
	if r.time == upload {
		return r.serve(req.Context(), c)
	}
	if c.body, err = io.ReadAll(http.MaxBytesReader(c.w.ResponseWriter, req.Body, maxBody)); err != nil {
		if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
			return fleet.Errorf(fleet.TooLarge, "the request exceeds %d bytes", maxBody)
		}
		return fleet.Errorf(fleet.Invalid, "the request is truncated")
	}
	// The server's timeout for reading would end a long operation: net/http
	// reads on to notice a client that leaves.
	if err := c.rc.SetReadDeadline(time.Time{}); err != nil {
		return fmt.Errorf("clear read deadline: %w", err)
	}
	ctx := req.Context()
	if r.time != stream {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.time)
		defer cancel()
		if err := c.rc.SetWriteDeadline(time.Now().Add(r.time + writeTimeout)); err != nil {
			return fmt.Errorf("set write deadline: %w", err)
		}
	}
	return r.serve(ctx, c)
}

// refusalRate is how many refusals of one operator are logged, so that a program that
// tries for ever does not fill the log.
var refusalRate = quota.Rate{PerSecond: 0.1, Burst: 50}

// maxTarget bounds what a line of the log says of whom an operation is for.
const maxTarget = 200

// targetOf is what a request names, for the log: names and IDs, never values.
func targetOf(body []byte) string {
	text := strings.Join(namesOf(body), " ")
	if len(text) > maxTarget {
		text = strings.ToValidUTF8(text[:maxTarget], "") + "…"
	}
	return text
}

func namesOf(body []byte) []string {
	var names struct {
		Name, InstanceId, ResourceId, CommandId, ActivationId, DocumentName, DefaultInstanceName, ExecutionId, Path, Host string

		InstanceIds []string
		Names       []string
		Nodes       []string
		Targets     []fleet.Target
		Items       []struct{ Name string }
		Candidates  []struct{ InstanceId string }
		Remove      json.RawMessage // hosts, of a change of the quorum; true, of a schedule

		Request []byte // definitions, as they were signed
	}
	_ = json.Unmarshal(body, &names) // what cannot be read was refused, and names nobody
	if names.Request != nil {
		return namesOf(names.Request)
	}
	all := append([]string{names.Name, names.InstanceId, names.ResourceId, names.CommandId, names.ActivationId, names.DocumentName,
		names.DefaultInstanceName, names.ExecutionId, names.Path, names.Host}, slices.Concat(names.InstanceIds, names.Names, names.Nodes)...)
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

// trackedWriter knows whether an answer has begun.
type trackedWriter struct {
	http.ResponseWriter
	began  bool
	before func() // runs before the first byte
}

func (t *trackedWriter) begin() {
	if !t.began && t.before != nil {
		t.before()
	}
	t.began = true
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

// mutate passes a signed request on, exactly as it came.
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
	answer, err := c.cfg.Control.Mutate(control.WithSource(ctx, c.req.RemoteAddr), c.op.Name, c.body, proof)
	if err != nil {
		return err
	}
	return c.write(answer)
}

// read serves an operation with a function from a state and a request to a result.
func read[Req, Resp any](op ops.Op[Req, Resp], f func(context.Context, *call, *state.Store, *Req) (*Resp, error)) route {
	return route{op.Name, readTime, decoded(func(ctx context.Context, c *call, req *Req) error {
		if err := c.readScope(ctx); err != nil {
			return err
		}
		resp, err := f(ctx, c, c.scope.store, req)
		if err != nil {
			return err
		}
		return c.writeJSON(resp)
	})}
}

func streamed[Req any](op ops.Stream[Req], f func(context.Context, *call, *Req) error) route {
	return route{op.Name, stream, decoded(f)}
}

// decoded adapts a handler that takes its request decoded.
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

func (c *call) write(answer []byte) error {
	c.w.Header().Set("Content-Type", "application/json")
	if _, err := c.w.Write(answer); err != nil {
		return fleet.Errorf(fleet.Unavailable, "write answer: %w", err)
	}
	return nil
}
