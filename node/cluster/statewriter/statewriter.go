// Package statewriter is the only writer of the replicated state. Every change, from any endpoint,
// goes through Mutate, which decodes it strictly and checks its proof and the operator's
// permissions. The leader then timestamps it and proposes a log entry with the request exactly
// as it was signed.
//
// Apply verifies the proof again on every voter, so that check does not depend on this
// package. What statewriter adds is early rejection, readable errors, and forwarding to the leader
// from any quorum member.
//
// Reads go through Read, which waits until the local state includes every acknowledged write.
// No other package proposes operator requests.
package statewriter

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/system/blob"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/quorum"
	"fleet/raftfsm/state"
)

const (
	// leaderWait is how long a request waits for an election to end.
	leaderWait = 8 * time.Second
	leaderPoll = 50 * time.Millisecond
	// quorumProbeDelay is how long a request waits before checking whether enough voters are
	// reachable to elect a leader. quorumProbeTimeout limits that check.
	quorumProbeDelay   = 2500 * time.Millisecond
	quorumProbeTimeout = 1500 * time.Millisecond
	askTimeout         = 2 * time.Second // for simple status queries to other voters
)

// Config configures a Writer.
type Config struct {
	Self     fleet.NodeID
	Quorum   *quorum.Quorum
	FSM      *raftfsm.FSM
	RPC      *rpc.Client
	Presence func() *rpc.PresenceResponse // the heartbeats that this host received, in RPC form
	Blobs    *blob.Store
	Spread   func(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error // copies a local blob to another voter
	Now      func() time.Time
	Logger   *slog.Logger

	// Wall is the clock that drives schedules. Now is fleet time.
	Wall func() time.Time

	// NextSecretKey creates a new encryption key for secrets.
	NextSecretKey func(ctx context.Context) (*state.SecretKey, error)

	// Histories stores the archived invocations of finished commands.
	Histories *blob.Store

	// Expires returns when this host's quorum certificate expires.
	Expires func() time.Time

	// IPv4Address returns a known IPv4 address of a host that advertises IPv6, or "".
	IPv4Address func(fleet.NodeID) string

	// Farewell is called before a leader that is leaving the quorum transfers leadership, because
	// the hosts may know no other voter. It must return within seconds.
	Farewell func(ctx context.Context)

	// TakeOver copies to this host what the other voters store outside the log.
	TakeOver func(ctx context.Context) error

	// HandOverRuns has the voters of next sign the running executions, and then calls commit. It returns those
	// that they did not sign in time, which fail.
	HandOverRuns func(ctx context.Context, next *identity.Trust, commit func() error) ([]*state.Execution, error)

	// Clock returns nil while this host's clock agrees with the other voters'. Log timestamps
	// never decrease, so one entry from a leader whose clock is days ahead would make all signed
	// requests look expired for days.
	Clock func() error

	// Probe opens a new connection to a host's port, and returns how far its clock is ahead.
	Probe func(context.Context, fleet.NodeID) (time.Duration, error)

	// Level returns the highest feature level that this host is guaranteed to support.
	Level func() uint32

	// RaftMultiplier is the factor by which Raft's timeouts exceed the default; 1 when zero.
	RaftMultiplier int

	// At is a failpoint hook, set only in tests.
	At failpoint.Hook
}

// Writer handles reads and writes on one quorum member.
type Writer struct {
	cfg Config

	membership chan struct{} // serializes quorum changes
	changing   chan struct{} // serializes proposeFragments
	programs   programs
	raising    raising
	history    lastHistory
}

// New returns a Writer.
func New(cfg Config) *Writer {
	return &Writer{
		cfg:        cfg,
		membership: make(chan struct{}, 1),
		changing:   make(chan struct{}, 1),
		raising:    raising{turn: make(chan struct{}, 1)},
	}
}

// scaled lengthens a wait for an election or for another voter as much as Raft's own timeouts.
func (w *Writer) scaled(timeout time.Duration) time.Duration {
	return timeout * time.Duration(max(w.cfg.RaftMultiplier, 1))
}

// Internal operations, requested by hosts rather than operators. They carry their own
// signatures or the root key's, and the operator API does not accept them.
const (
	opEnrol         = "fleet:Enrol"
	opChangeAddress = "fleet:ChangeAddress"
	opLeave         = "fleet:Leave"
	opAppoint       = "fleet:AppointOperator"
	opLogin         = "fleet:Login"
)

// Mutate commits an operator's signed request, forwarding it to the leader if necessary, and
// returns the JSON response. A retry with the same proof gets the original response.
func (w *Writer) Mutate(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	if op, ok := ops.Lookup(operation); !ok || op.Class != ops.Signed {
		return nil, fleet.Errorf(fleet.NotFound, "there is no signed operation %.64q", operation)
	}
	return w.route(ctx, operation, body, proof)
}

// Forwarded executes a request that another quorum member forwarded. It does not forward it again.
func (w *Writer) Forwarded(ctx context.Context, from identity.Peer, req *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
	ctx = clientaddr.With(ctx, req.Claimed)
	ctx = WithSource(ctx, req.Source)
	body, err := w.executeFor(ctx, from.Node, req.Operation, req.Body, req.Proof)
	if err != nil {
		return nil, err
	}
	return &rpc.ForwardResponse{Body: body}, nil
}

// route executes a request on the leader, waiting for an election if necessary.
func (w *Writer) route(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	quorumCtx, end := w.cancelOnQuorumLoss(ctx)
	defer end()
	deadline, cancel := context.WithTimeout(quorumCtx, w.scaled(leaderWait))
	defer cancel()

	forwardCtx := quorumCtx // stop waiting for an unresponsive leader once quorum is lost
	if operation == ops.ChangeQuorum.Name {
		forwardCtx = ctx
	}

	for {
		answer, err := w.tryLeader(ctx, forwardCtx, operation, body, proof)
		switch {
		case clocksDisagree(err):
			return nil, fleet.Errorf(fleet.NoQuorum, "%w", err).WithHint("%s", fleet.HintOf(err))
		case deniedAsNonMember(err):
			// The forwarded change may have removed this host from the quorum.
			return nil, fleet.Errorf(fleet.Unavailable, "this host is no longer a voter").WithHint("connect to another voter")
		case !retryable(operation, err):
			return answer, err
		}

		if sleep.For(deadline, leaderPoll) {
			continue
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			// Not NoQuorum, after which a client gives the other voters only a few seconds.
			return nil, fleet.Errorf(fleet.Unavailable, "this voter stopped waiting for a leader: %w", context.Cause(ctx))
		}
		return nil, w.noQuorumError(deadline, err)
	}
}

// tryLeader makes one attempt to execute a request on the current leader. It uses ctx if that is
// this host, and otherwise forwardCtx.
func (w *Writer) tryLeader(ctx, forwardCtx context.Context, operation string, body, proof []byte) ([]byte, error) {
	leader := w.cfg.Quorum.Leader()
	switch leader {
	case w.cfg.Self:
		return w.executeFor(ctx, leader, operation, body, proof)
	case "":
		return nil, fleet.Errorf(fleet.NotLeader, "no leader")
	default:
		return w.forward(forwardCtx, leader, operation, body, proof)
	}
}

// forward sends a request to the leader, with the client's addresses for the audit trail.
func (w *Writer) forward(ctx context.Context, leader fleet.NodeID, operation string, body, proof []byte) ([]byte, error) {
	resp, err := rpc.MethodForward.Call(ctx, w.cfg.RPC, rpc.QuorumHost(leader), &rpc.ForwardRequest{
		Operation: operation,
		Body:      body,
		Proof:     proof,
		Source:    sourceOf(ctx),
		Claimed:   clientaddr.From(ctx),
	})
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// deniedAsNonMember reports whether a call was rejected because this host is not in the quorum.
func deniedAsNonMember(err error) bool {
	e, ok := errors.AsType[*fleet.Error](err)
	return ok && fleet.KindOf(err) == fleet.Denied && e.Code == fleet.CodeNotOfQuorum
}

// retryable reports whether err means that the leader changed or is gone, and that the attempt
// committed nothing.
func retryable(operation string, err error) bool {
	switch fleet.KindOf(err) {
	case fleet.NotLeader, fleet.NoQuorum:
		return true
	case fleet.Unavailable:
		// For ChangeQuorum it is final, because it can refer to another host.
		return operation != ops.ChangeQuorum.Name
	}
	return false
}

// execute runs a request on this host, which must be the leader.
func (w *Writer) execute(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	if !w.cfg.Quorum.Ready() {
		return nil, fleet.Errorf(fleet.NotLeader, "%s is not the leader", w.cfg.FSM.Store().NodeName(w.cfg.Self))
	}
	if err := w.RequireMinLevel(ctx); err != nil {
		return nil, err
	}

	// These carry their own signatures instead of an operator's proof.
	switch operation {
	case opEnrol:
		return w.enrol(ctx, body)
	case opChangeAddress:
		return w.changeAddress(ctx, body)
	case opLeave:
		return w.leave(ctx, body)
	case opLogin:
		return w.login(ctx, body)
	case opAppoint:
		return w.appointOperator(ctx, body, proof)
	}

	// Only a part of a definition's body is signed, so define authenticates it.
	if t, err := definition.ByOperation(operation); err == nil {
		return w.define(ctx, t, body, proof)
	}

	if err := w.authenticate(operation, body, proof); err != nil {
		return nil, err
	}
	if operation == ops.ChangeQuorum.Name { // the one signed operation that is more than a log entry
		return w.changeQuorum(ctx, body)
	}

	mutation, ok := mutations[operation]
	if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "there is no operation %.64q", operation).Because(fleet.UnknownOperation)
	}
	return mutation(w, ctx, body, proof)
}

// Read returns a state that includes every write acknowledged before the call, or the local
// state if stale is set. The former fails in a fleet below entry.MinLevel.
func (w *Writer) Read(ctx context.Context, stale bool) (*state.Store, error) {
	if stale {
		return w.cfg.FSM.Store(), nil
	}
	if err := w.catchUp(ctx); err != nil {
		return nil, err
	}
	if err := w.awaitMinLevel(ctx); err != nil {
		return nil, err
	}
	return w.cfg.FSM.Store(), nil
}

// catchUp waits until this host has applied every write that was acknowledged before the call.
func (w *Writer) catchUp(ctx context.Context) error {
	quorumCtx, end := w.cancelOnQuorumLoss(ctx)
	defer end()
	deadline, cancel := context.WithTimeout(quorumCtx, w.scaled(leaderWait))
	defer cancel()

	for {
		index, err := w.readIndex(deadline)
		if err == nil {
			if err = w.cfg.FSM.WaitApplied(ctx, index); err != nil {
				return fleet.Errorf(fleet.Unavailable, "this host has not caught up with the leader: %w", err)
			}
			return nil
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-deadline.Done():
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			return w.noQuorumError(deadline, err)
		case <-time.After(leaderPoll):
		}
	}
}

// readIndex asks the leader for a log index that covers every acknowledged write.
func (w *Writer) readIndex(ctx context.Context) (uint64, error) {
	leader := w.cfg.Quorum.Leader()
	switch leader {
	case "":
		return 0, fleet.Errorf(fleet.NotLeader, "no leader")
	case w.cfg.Self:
		return w.cfg.Quorum.ReadIndex(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, w.scaled(askTimeout))
	defer cancel()
	resp, err := rpc.MethodReadIndex.Call(ctx, w.cfg.RPC, rpc.QuorumHost(leader), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}
