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
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/failpoint"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/sso"
	"fleet/node/system/blob"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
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

// Config configures a Control.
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

// Control handles reads and writes on one quorum member.
type Control struct {
	cfg Config

	membership chan struct{} // serializes quorum changes
	changing   chan struct{} // serializes proposeFragments
	programs   programs
	raising    raising
	history    lastHistory
}

// New returns a Control.
func New(cfg Config) *Control {
	return &Control{
		cfg:        cfg,
		membership: make(chan struct{}, 1),
		changing:   make(chan struct{}, 1),
		raising:    raising{turn: make(chan struct{}, 1)},
	}
}

// scaled lengthens a wait for an election or for another voter as much as Raft's own timeouts.
func (c *Control) scaled(timeout time.Duration) time.Duration {
	return timeout * time.Duration(max(c.cfg.RaftMultiplier, 1))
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
func (c *Control) Mutate(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	if err := c.checkForwardable(ctx, operation, body); err != nil {
		return nil, err
	}
	if op, ok := ops.Lookup(operation); !ok || op.Class != ops.Signed {
		return nil, fleet.Errorf(fleet.NotFound, "there is no signed operation %.64q", operation)
	}
	return c.route(ctx, operation, body, proof)
}

// Forwarded executes a request that another quorum member forwarded. It does not forward it again.
func (c *Control) Forwarded(ctx context.Context, from identity.Peer, req *rpc.ForwardRequest) (*rpc.ForwardResponse, error) {
	ctx = clientaddr.With(ctx, req.Claimed)
	ctx = WithSource(ctx, req.Source)
	body, err := c.executeFor(ctx, from.Node, req.Operation, req.Body, req.Proof)
	if err != nil {
		return nil, err
	}
	return &rpc.ForwardResponse{Body: body}, nil
}

// route executes a request on the leader, waiting for an election if necessary.
func (c *Control) route(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	quorumCtx, end := c.cancelOnQuorumLoss(ctx)
	defer end()
	deadline, cancel := context.WithTimeout(quorumCtx, c.scaled(leaderWait))
	defer cancel()

	forwardCtx := quorumCtx // stop waiting for an unresponsive leader once quorum is lost
	if operation == ops.ChangeQuorum.Name {
		forwardCtx = ctx
	}

	for {
		answer, err := c.tryLeader(ctx, forwardCtx, operation, body, proof)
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
		return nil, c.noQuorumError(deadline, err)
	}
}

// tryLeader makes one attempt to execute a request on the current leader. It uses ctx if that is
// this host, and otherwise forwardCtx.
func (c *Control) tryLeader(ctx, forwardCtx context.Context, operation string, body, proof []byte) ([]byte, error) {
	leader := c.cfg.Quorum.Leader()
	switch leader {
	case c.cfg.Self:
		return c.executeFor(ctx, leader, operation, body, proof)
	case "":
		return nil, fleet.Errorf(fleet.NotLeader, "no leader")
	default:
		return c.forward(forwardCtx, leader, operation, body, proof)
	}
}

// forward sends a request to the leader, with the client's addresses for the audit trail.
func (c *Control) forward(ctx context.Context, leader fleet.NodeID, operation string, body, proof []byte) ([]byte, error) {
	resp, err := rpc.MethodForward.Call(ctx, c.cfg.RPC, rpc.QuorumHost(leader), &rpc.ForwardRequest{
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

// cancelOnQuorumLoss returns a context that is canceled if too few voters are reachable to
// elect a leader. Its cause names the unreachable voters.
func (c *Control) cancelOnQuorumLoss(ctx context.Context) (context.Context, func()) {
	ctx, abort := context.WithCancelCause(ctx)
	timer := time.AfterFunc(quorumProbeDelay, func() {
		probeCtx, cancel := context.WithTimeout(ctx, c.scaled(quorumProbeTimeout))
		defer cancel()
		view, err := c.Quorum(probeCtx)
		if err != nil || ctx.Err() != nil {
			return
		}
		voters, reachable, unreachable := c.countVoters(view)
		majority := voters/2 + 1
		if reachable < majority {
			abort(errNoMajority(voters, reachable, unreachable))
		}
	})

	return ctx, func() {
		timer.Stop()
		abort(nil)
	}
}

// execute runs a request on this host, which must be the leader.
func (c *Control) execute(ctx context.Context, operation string, body, proof []byte) ([]byte, error) {
	if !c.cfg.Quorum.Ready() {
		return nil, fleet.Errorf(fleet.NotLeader, "%s is not the leader", c.cfg.FSM.Store().NodeName(c.cfg.Self))
	}

	// These carry their own signatures instead of an operator's proof.
	switch operation {
	case opEnrol:
		return c.enrol(ctx, body)
	case opChangeAddress:
		return c.changeAddress(ctx, body)
	case opLeave:
		return c.leave(ctx, body)
	case opLogin:
		return c.login(ctx, body)
	case opAppoint:
		return c.appointOperator(ctx, body, proof)
	}

	// Only a part of a definition's body is signed, so define authenticates it.
	if t, err := definition.ByOperation(operation); err == nil {
		return c.define(ctx, t, body, proof)
	}

	if err := c.authenticate(operation, body, proof); err != nil {
		return nil, err
	}
	if operation == ops.ChangeQuorum.Name { // the one signed operation that is more than a log entry
		return c.changeQuorum(ctx, body)
	}

	mutation, ok := mutations[operation]
	if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "there is no operation %.64q", operation).Because(fleet.UnknownOperation)
	}
	return mutation(c, ctx, body, proof)
}

// authenticate checks the proof and permission as Apply would, to avoid wasting a log entry.
func (c *Control) authenticate(operation string, body, proof []byte) error {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	store := c.cfg.FSM.Store()
	operator, err := store.Principal(p.Operator, p.Key)
	if err != nil {
		return err
	}

	// A preview has no real signature. Its caller has already authenticated the operator.
	if !c.cfg.FSM.IsDraft() {
		if err := VerifyProof(p, store.Fleet().ID, operator, operation, fleet.Sum(body), c.cfg.Now()); err != nil {
			return err
		}
	}
	return authz.Allowed(*operator, operation)
}

// signer returns the principal whose proof authenticate has accepted.
func (c *Control) signer(proof []byte) (*fleet.Operator, error) {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return nil, err
	}
	return c.cfg.FSM.Store().Principal(p.Operator, p.Key)
}

// VerifyProof checks that a proof was signed by one of the operator's keys, for this fleet,
// operation and body, and is valid at now. It does not check for replay. If the cause is clock
// skew, the error says so.
func VerifyProof(p *identity.SignedProof, id fleet.ID, operator *fleet.Operator, operation string,
	body fleet.Digest, now time.Time) error {
	var key fleet.PublicKey
	for _, k := range operator.Keys {
		if k.ID() == p.Key {
			key = k
		}
	}
	if key.IsZero() {
		return fleet.Errorf(fleet.Unauthenticated, "operator %s has no key %s", operator.Name, p.Key)
	}
	if err := p.Verify(key); err != nil {
		return err
	}
	if operator.Over(now.UnixNano()) {
		return errAccessExpired(operator)
	}

	switch {
	case p.Fleet != id:
		return fleet.Errorf(fleet.Unauthenticated, "the request is for another fleet (%s)", p.Fleet)
	case p.Operation != operation:
		return fleet.Errorf(fleet.Unauthenticated, "the request was signed for %.64s, not %s", p.Operation, operation)
	case p.Body != body:
		return fleet.Errorf(fleet.Unauthenticated, "the request does not match its signature")
	}

	left := time.Unix(0, p.NotAfter).Sub(now)
	if left < 0 {
		return fleet.Errorf(fleet.Expired, "the signed request expired %s ago in fleet time (%s)",
			(-left).Round(time.Second), formatUTC(now)).
			WithHint("set the clock on the signing machine, then try again")
	}
	if left > identity.ProofLifetime {
		return fleet.Errorf(fleet.Expired,
			"the signed request is dated in the future: the signer's clock is at least %s ahead of fleet time (%s)",
			(left - identity.ProofLifetime).Round(time.Second), formatUTC(now)).
			WithHint("set the clock on the signing machine, then try again")
	}
	return nil
}

// errAccessExpired returns the error for an expired login, lease or operator.
func errAccessExpired(operator *fleet.Operator) error {
	err := fleet.Errorf(fleet.Unauthenticated, "%s", operator.Expiry())
	switch {
	case operator.Login != nil:
		return err.WithHint(sso.LoginHint)
	case operator.Parent != "":
		return err.WithHint("ask an operator for a new one: fleet lease create")
	}
	return err.WithHint("an authorized operator can extend them with: fleet operator put %s --until DATE", operator.Name)
}

func formatUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// propose commits a signed entry and returns Apply's result. It first does a dry run, so that
// rejected requests do not use a log entry.
func (c *Control) propose(ctx context.Context, body entry.Body) (any, error) {
	c.addSource(ctx, body)
	log, err := entry.Encode(body)
	if err != nil {
		return nil, err
	}
	if c.cfg.FSM.IsDraft() {
		return c.cfg.FSM.ApplyDraft(body)
	}

	if err := c.checkLeaderClock(body); err != nil {
		return nil, err
	}
	if err := c.requireLevel(ctx, body.Kind().Level()); err != nil {
		return nil, err
	}

	if _, err := c.dryRun(ctx, body); err != nil {
		return nil, err
	}

	a, err := c.commitWithFailpoints(ctx, body, log)
	if err != nil {
		return nil, err
	}
	return a.Value, a.Err
}

// dryRun returns what Apply would return for an entry.
func (c *Control) dryRun(ctx context.Context, body entry.Body) (any, error) {
	a := c.cfg.FSM.Try(body)
	if a.Err == nil || c.cfg.FSM.IsDraft() { // a draft has no log to catch up with
		return a.Value, a.Err
	}

	// A rejection such as "target not found" is a read, and must reflect every acknowledged write.
	// A leader that was paused may not know what a newer leader has committed.
	index, err := c.cfg.Quorum.ReadIndex(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.cfg.FSM.WaitApplied(ctx, index); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has not caught up with the committed log: %w", err)
	}

	a = c.cfg.FSM.Try(body)
	return a.Value, a.Err
}

// resolveCommand returns the command that Apply would create, with its targets. After an error,
// the caller must not propose the entry: the state may change so that Apply accepts it unchecked.
func (c *Control) resolveCommand(ctx context.Context, e *entry.SendCommand) (*fleet.Command, error) {
	value, err := c.dryRun(ctx, e)
	if err != nil {
		return nil, err
	}
	cmd, ok := value.(*fleet.Command)
	if !ok {
		return nil, fmt.Errorf("apply returned %T, want %T", value, cmd)
	}
	return cmd, nil
}

// Propose commits the leader's own entries (results, mints, expirations), which need no
// operator signature.
func (c *Control) Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error) {
	if err := body.Check(); err != nil {
		return raftfsm.Answer{}, err
	}
	if err := c.cfg.Clock(); err != nil {
		return raftfsm.Answer{}, err
	}

	// requireLevel itself proposes the Features entry.
	if kind := body.Kind(); kind != entry.KindFeatures {
		if err := c.requireLevel(ctx, kind.Level()); err != nil {
			return raftfsm.Answer{}, err
		}
	}

	log, err := entry.Encode(body)
	if err != nil {
		return raftfsm.Answer{}, err
	}
	return c.commitWithFailpoints(ctx, body, log)
}

// commitWithFailpoints is like commit, but calls the test hook before and after.
func (c *Control) commitWithFailpoints(ctx context.Context, body entry.Body, log []byte) (raftfsm.Answer, error) {
	command, at := pointsOf(body)
	c.cfg.At.Reach(at.before, command)
	a, err := c.commit(ctx, body, log)
	if err == nil {
		c.cfg.At.Reach(at.after, command)
	}
	return a, err
}

// points are the failpoints before and after an entry is committed.
type points struct{ before, after failpoint.Point }

// pointsOf returns the command that an entry belongs to, and its failpoints.
func pointsOf(body entry.Body) (fleet.CommandID, points) {
	switch e := body.(type) {
	case *entry.SendCommand:
		return fleet.CommandID(e.ID), points{failpoint.Propose, failpoint.Committed}
	case *entry.Derive:
		return "", points{failpoint.Propose, failpoint.Committed}
	case *entry.Results:
		for _, row := range e.Rows {
			if row.State.Final() { // skip rows that only record acceptance
				return e.Command, points{failpoint.Decide, failpoint.Decided}
			}
		}
	}
	return "", points{}
}

// Read returns a state that includes every write acknowledged before the call, or the local
// state if stale is set.
func (c *Control) Read(ctx context.Context, stale bool) (*state.Store, error) {
	if stale {
		return c.cfg.FSM.Store(), nil
	}

	quorumCtx, end := c.cancelOnQuorumLoss(ctx)
	defer end()
	deadline, cancel := context.WithTimeout(quorumCtx, c.scaled(leaderWait))
	defer cancel()

	for {
		index, err := c.readIndex(deadline)
		if err == nil {
			if err = c.cfg.FSM.WaitApplied(ctx, index); err != nil {
				return nil, fleet.Errorf(fleet.Unavailable, "this host has not caught up with the leader: %w", err)
			}
			return c.cfg.FSM.Store(), nil
		}

		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-deadline.Done():
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			return nil, c.noQuorumError(deadline, err)
		case <-time.After(leaderPoll):
		}
	}
}

// readIndex asks the leader for a log index that covers every acknowledged write.
func (c *Control) readIndex(ctx context.Context) (uint64, error) {
	leader := c.cfg.Quorum.Leader()
	switch leader {
	case "":
		return 0, fleet.Errorf(fleet.NotLeader, "no leader")
	case c.cfg.Self:
		return c.cfg.Quorum.ReadIndex(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, c.scaled(askTimeout))
	defer cancel()
	resp, err := rpc.MethodReadIndex.Call(ctx, c.cfg.RPC, rpc.QuorumHost(leader), &rpc.Empty{})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// noQuorumError returns an error that names the unreachable voters, so that the operator knows what
// to fix. ctx is the expired context of the wait for a leader.
func (c *Control) noQuorumError(ctx context.Context, cause error) error {
	if known, ok := errors.AsType[*fleet.Error](context.Cause(ctx)); ok && known.Kind == fleet.NoQuorum {
		return known
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.scaled(askTimeout))
	defer cancel()
	view, err := c.Quorum(ctx)
	if err != nil {
		return fleet.Errorf(fleet.NoQuorum, "no quorum: %w", errors.Join(cause, err))
	}

	voters, reachable, unreachable := c.countVoters(view)
	if len(unreachable) == 0 {
		return fleet.Errorf(fleet.NoQuorum, "the voters have not elected a leader: %w", cause).WithHint("try again in a moment")
	}
	return errNoMajority(voters, reachable, unreachable)
}

// countVoters counts all and reachable voters, and names the unreachable ones.
func (c *Control) countVoters(view QuorumView) (voters, reachable int, unreachable []string) {
	store := c.cfg.FSM.Store()
	for _, s := range view.Servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.Reachable {
			reachable++
			continue
		}
		unreachable = append(unreachable, store.NodeName(s.ID))
	}
	slices.Sort(unreachable)
	return voters, reachable, unreachable
}

func errNoMajority(voters, reachable int, unreachable []string) error {
	names := strings.Join(unreachable, ", ")
	return fleet.Errorf(fleet.NoQuorum, "no quorum: %d of %d voters are reachable from here; no response from %s",
		reachable, voters, names).
		WithHint("commands and changes require %d running voters that can reach each other: start fleet on %s; "+
			"if they are lost or damaged, see fleet quorum recover --help", voters/2+1, names)
}

// QuorumView is this host's view of the quorum.
type QuorumView struct {
	Leader  fleet.NodeID // empty when there is none
	Servers []ServerView // sorted by ID
	Trust   *identity.Trust
}

// ServerView is one voter or eligible host.
type ServerView struct {
	ID        fleet.NodeID
	Voter     bool
	Reachable bool
	Applied   uint64    // last log index that it has applied
	Expires   time.Time // expiry of its quorum certificate; zero if unknown
	Level     uint32    // highest feature level it supports; 0 if unreachable

	IPv4Address string // see Config.IPv4Address
}

// Quorum fetches the status of every quorum member.
func (c *Control) Quorum(ctx context.Context) (QuorumView, error) {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return QuorumView{}, err
	}

	view := QuorumView{
		Leader:  c.cfg.Quorum.Leader(),
		Trust:   c.cfg.FSM.Store().Trust(),
		Servers: make([]ServerView, len(servers)),
	}
	for i, s := range servers {
		view.Servers[i] = ServerView{ID: s.ID, Voter: s.Voter, IPv4Address: c.cfg.IPv4Address(s.ID)}
		if s.ID == c.cfg.Self {
			self := &view.Servers[i]
			self.Reachable = true
			self.Applied = c.cfg.FSM.Applied()
			self.Level = c.cfg.Level()
			self.Expires = c.cfg.Expires()
		}
	}

	for i, resp := range askOthers(ctx, c, idsOf(servers), rpc.MethodApplied) {
		if resp == nil {
			continue
		}
		s := &view.Servers[i]
		s.Reachable = true
		s.Applied = resp.Index
		s.Level = max(resp.Level, entry.BaseLevel)
		if resp.Expires > 0 {
			s.Expires = time.Unix(0, resp.Expires)
		}
	}

	slices.SortFunc(view.Servers, func(a, b ServerView) int { return cmp.Compare(a.ID, b.ID) })
	return view, nil
}

// askOthers calls a method on the given quorum hosts concurrently and waits at
// most askTimeout. The responses are in the order of ids; they are nil for this
// host and for calls that failed.
func askOthers[Resp any](ctx context.Context, c *Control, ids []fleet.NodeID, method rpc.Op[rpc.Empty, Resp]) []*Resp {
	ctx, cancel := context.WithTimeout(ctx, c.scaled(askTimeout))
	defer cancel()

	responses := make([]*Resp, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		if id == c.cfg.Self {
			continue
		}
		wg.Go(func() {
			if resp, err := method.Call(ctx, c.cfg.RPC, rpc.QuorumHost(id), &rpc.Empty{}); err == nil {
				responses[i] = resp
			}
		})
	}
	wg.Wait()
	return responses
}

func idsOf(servers []quorum.Server) []fleet.NodeID {
	ids := make([]fleet.NodeID, len(servers))
	for i, s := range servers {
		ids[i] = s.ID
	}
	return ids
}

// Eligible lists the hosts that hold a quorum certificate but do not vote. It omits those that
// trust.json already lists as voters, because Reconcile is about to promote them.
func (c *Control) Eligible(context.Context) ([]fleet.NodeID, error) {
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}

	var ids []fleet.NodeID
	trust := c.cfg.FSM.Store().Trust()
	for _, s := range servers {
		if !s.Voter && !trust.HasVoter(s.ID) {
			ids = append(ids, s.ID)
		}
	}
	return ids, nil
}
