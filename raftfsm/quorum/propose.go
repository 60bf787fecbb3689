package quorum

// This file proposes log entries. A proposal acquires three resources, in this order, and holds them
// until Raft has finished with it, even if its caller stops waiting:
//
//  1. A reservation, which limits the number and total size of uncommitted proposals.
//  2. A turn. Ordinary proposals run concurrently, but one with a precondition runs alone.
//  3. A place in q.calls, which makes Close wait for it.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// Limits on uncommitted proposals. Beyond them, Propose returns Throttled instead of queueing.
const (
	maxProposals     = 1024
	maxProposalBytes = 64 << 20
	enqueueTimeout   = 5 * time.Second // maximum wait for Raft's main loop to accept a proposal
)

// Propose appends an entry to the log and returns the state machine's Answer. If the state
// machine rejects the entry, as every replica then does, Answer.Err is set. A non-nil error
// means that there is no Answer:
//
//	NotLeader    another host is the leader (see NotLeaderError); nothing was proposed
//	NoQuorum     there is no known leader; nothing was proposed
//	Unavailable  Raft is stopping or busy; nothing was proposed
//	Throttled    too many proposals are pending; nothing was proposed
//	TooLarge, Invalid  not a valid entry for this release; nothing was proposed
//	Unknown      the entry may be committed now, later or never
func (q *Quorum) Propose(ctx context.Context, b []byte) (raftfsm.Answer, error) {
	return q.ProposeIf(ctx, b, nil)
}

// ProposeIf is like Propose, but first calls check, and returns its error. No other proposal is in
// progress from the check until the entry is applied, so both see the same state. check must not
// propose anything. If it is nil, other proposals are not held back.
func (q *Quorum) ProposeIf(ctx context.Context, b []byte, check func() error) (raftfsm.Answer, error) {
	if len(b) > entry.MaxSize {
		return raftfsm.Answer{}, fleet.Errorf(fleet.TooLarge, "log entry of %d bytes exceeds the limit of %d", len(b), entry.MaxSize)
	}
	// An entry that no voter can read would stop them all.
	if _, err := entry.Decode(b); err != nil {
		return raftfsm.Answer{}, fleet.Errorf(fleet.Invalid, "%w", err)
	}

	if err := ctx.Err(); err != nil {
		return raftfsm.Answer{}, fleet.Errorf(fleet.Unavailable, "not proposed: %w", err)
	}
	if !q.reserve(len(b)) {
		return raftfsm.Answer{}, fleet.Errorf(fleet.Throttled, "too many proposals are in progress").
			WithHint("try again in a moment").RetryIn(time.Second)
	}
	endTurn, err := q.awaitTurn(ctx, check)
	if err != nil {
		q.unreserve(len(b))
		return raftfsm.Answer{}, err
	}
	if !q.calls.enter() {
		endTurn()
		q.unreserve(len(b))
		return raftfsm.Answer{}, errStopping()
	}

	// A call to Raft cannot be canceled, so it runs in a goroutine, which then releases what was acquired above.
	type outcome struct {
		answer raftfsm.Answer
		err    error
	}
	done := make(chan outcome, 1)
	go func() { // Close waits for it
		defer q.calls.leave()
		answer, err := q.apply(b)
		endTurn() // only now, because the entry can still commit after ctx ends
		q.unreserve(len(b))
		q.signalCommit()
		done <- outcome{answer, err}
	}()

	select {
	case o := <-done:
		return o.answer, o.err
	case <-ctx.Done():
		return raftfsm.Answer{}, fleet.Errorf(fleet.Unknown, "proposed, but not committed in time: %w", context.Cause(ctx))
	case <-q.dead:
		return raftfsm.Answer{}, fleet.Errorf(fleet.Unknown, "proposed, then the store of %s failed", q.cfg.Self)
	}
}

// awaitTurn waits until a proposal may proceed. One with a check takes all slots, and so runs alone.
func (q *Quorum) awaitTurn(ctx context.Context, check func() error) (endTurn func(), _ error) {
	slots := int64(1)
	if check != nil {
		slots = maxProposals
	}
	if err := q.proposalSlots.Acquire(ctx, slots); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "not proposed: %w", err)
	}
	endTurn = func() { q.proposalSlots.Release(slots) }

	if check != nil {
		if err := check(); err != nil {
			endTurn()
			return nil, err
		}
	}
	return endTurn, nil
}

func (q *Quorum) apply(b []byte) (raftfsm.Answer, error) {
	f := q.raft.ApplyLog(raft.Log{Data: b}, enqueueTimeout)
	if err := q.await(f); err != nil {
		inLog := f.Index() != 0
		return raftfsm.Answer{}, q.translateRaftError(err, inLog)
	}
	answer, ok := f.Response().(raftfsm.Answer)
	if !ok {
		return raftfsm.Answer{}, fmt.Errorf("the state machine's response to entry %d has unexpected type %T", f.Index(), f.Response())
	}
	return answer, nil
}

// reserve counts a proposal against the limits on uncommitted proposals, or returns false.
func (q *Quorum) reserve(size int) bool {
	n := q.proposals.Add(1)
	bytes := q.proposalBytes.Add(int64(size))
	if n > maxProposals || bytes > maxProposalBytes {
		q.unreserve(size)
		return false
	}
	return true
}

func (q *Quorum) unreserve(size int) {
	q.proposals.Add(-1)
	q.proposalBytes.Add(-int64(size))
}

// translateRaftError translates a Raft error to a fleet error. inLog is true if the call's entry may
// already be in the log.
func (q *Quorum) translateRaftError(err error, inLog bool) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return q.errNotLeader()
	case inLog:
		return fleet.Errorf(fleet.Unknown, "outcome unknown: %w", err)
	case errors.Is(err, raft.ErrRaftShutdown):
		return errStopping()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fleet.Errorf(fleet.Unavailable, "raft did not accept the call within %s: %w", enqueueTimeout, err)
	}
	return fleet.Errorf(fleet.Unknown, "outcome unknown: %w", err)
}

func errStopping() error { return fleet.Errorf(fleet.Unavailable, "this host is stopping") }

// NotLeaderError is in the chain of every error of Kind NotLeader.
type NotLeaderError struct {
	Leader fleet.NodeID // the leader, as known to this host
}

// Error names the leader.
func (e *NotLeaderError) Error() string { return "the leader is " + string(e.Leader) }

func (q *Quorum) errNotLeader() error {
	leader := q.Leader()
	if leader == "" || leader == q.cfg.Self {
		return fleet.Errorf(fleet.NoQuorum, "no leader is elected").
			WithHint("try again in a moment; if this persists, a majority of the voters cannot reach each other")
	}
	return &fleet.Error{
		Kind:    fleet.NotLeader,
		Message: fmt.Sprintf("%s is not the leader", q.cfg.Self),
		Err:     &NotLeaderError{Leader: leader},
	}
}
