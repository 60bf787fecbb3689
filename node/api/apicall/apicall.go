// Package apicall is one request to the operator API, as its handler sees it: who calls, what they
// may read, how to respond, and what the audit trail records about it.
package apicall

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

const (
	// ReadTime is the timeout for handling one read.
	ReadTime = 20 * time.Second

	// WriteTimeout is how long a client may take to receive a response that is not streamed.
	WriteTimeout = time.Minute
)

// Call is one request.
type Call struct {
	Op     ops.Operation
	Caller Caller
	Scope  *scope.Scope // based on the local state until ReadScope replaces it
	Stale  bool         // the caller accepts this voter's local state

	Request    *http.Request // an upload handler reads the body itself
	Header     http.Header
	Body       []byte
	Writer     *Writer
	Controller *http.ResponseController

	ReleaseSlot func() // frees the request's slot in its quota, if it still holds one

	Action  string // for the audit trail, if it is not the operation
	Outcome string // already recorded in the audit trail; "" if none
	target  string // for the audit trail, if the body does not name it

	voter *Voter
}

// New returns the call for an HTTP request. It has no Scope until Authorize sets one.
func New(voter *Voter, op ops.Operation, who Caller, w http.ResponseWriter, req *http.Request) *Call {
	c := &Call{
		Op:          op,
		Caller:      who,
		Stale:       req.Header.Get(client.ConsistencyHeader) == client.ConsistencyStale,
		Request:     req,
		Header:      req.Header,
		Writer:      &Writer{ResponseWriter: w},
		Controller:  http.NewResponseController(w),
		ReleaseSlot: func() {},
		voter:       voter,
	}
	c.Writer.before = func() {
		c.ReleaseSlot() // a client that reads slowly must not keep others waiting
		c.NoteSuccess()
	}
	return c
}

// InProcess returns a call that the agent makes itself. It has no Caller, Request or Writer.
func InProcess(voter *Voter, sc *scope.Scope, body []byte) *Call {
	return &Call{Scope: sc, Stale: true, Body: body, voter: voter}
}

// Voter is what calls need from the voter that serves them.
type Voter struct {
	StateWriter StateReader
	Notes       Notes // nil discards them

	// Principal returns a caller with their permissions in a state. It fails if they are revoked or have expired.
	Principal func(*state.Store, Caller) (*fleet.Operator, error)
}

// StateReader reads a state that the quorum has confirmed, or the local one if stale is set.
type StateReader interface {
	Read(ctx context.Context, stale bool) (*state.Store, error)
}

// Notes is implemented by audit.Notes.
type Notes interface {
	Add(a fleet.Activity)
	Wait(ctx context.Context)
}

// Authorize rechecks the caller's permission for the operation, and sets c.Scope. It reads the
// local state, so a revocation takes effect once this host has applied it.
func (c *Call) Authorize(ctx context.Context) error {
	err := c.authorize(ctx)
	if err != nil && c.Writer.Began() {
		// Audit the failure here, because a stream that has started does not return its error.
		c.NoteFailure(err)
	}
	return err
}

func (c *Call) authorize(ctx context.Context) error {
	store, err := c.voter.StateWriter.Read(ctx, true)
	if err != nil {
		return err
	}
	if c.Scope, err = c.ScopeIn(store); err != nil {
		return err
	}
	return authz.Allowed(*c.Scope.By, c.Op.Name)
}

// Decode parses the body of a request. It rejects unknown fields.
func Decode[Req any](body []byte) (*Req, error) {
	req := new(Req)
	if err := wire.StrictJSON(body, req); err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, "ValidationException", "cannot parse the request: %v", err)
	}
	return req, nil
}

// ScopeIn returns the caller's scope in a state.
func (c *Call) ScopeIn(store *state.Store) (*scope.Scope, error) {
	by, err := c.voter.Principal(store, c.Caller)
	if err != nil {
		return nil, err
	}
	return scope.New(store, by), nil
}

// ReadScope sets c.Scope to a snapshot with the consistency that the caller asked for.
func (c *Call) ReadScope(ctx context.Context) error {
	store, err := c.voter.StateWriter.Read(ctx, c.Stale)
	if err != nil {
		return err
	}
	c.Scope, err = c.ScopeIn(store.Snapshot())
	return err
}

// DeclaredLevel returns the newest feature level that the caller can read, if it sent one.
func (c *Call) DeclaredLevel() (level uint32, known bool) {
	n, err := strconv.ParseUint(c.Header.Get(client.LevelHeader), 10, 32)
	return uint32(n), err == nil
}
