package quorum

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

// retryDelay is the delay between retries of a leader's internal operations.
const retryDelay = 100 * time.Millisecond

// leadRetry is the delay before failed leader-only work is restarted.
const leadRetry = time.Second

// errLost is the cancellation cause for leader-only work.
var errLost = errors.New("leadership lost")

// Leader returns the current leader as known to this host, or "" if there is none.
func (q *Quorum) Leader() fleet.NodeID {
	_, id := q.raft.LeaderWithID()
	return fleet.NodeID(id)
}

// IsLeader reports whether this host is the Raft leader. Its state machine may lag; see Ready.
func (q *Quorum) IsLeader() bool { return q.raft.State() == raft.Leader }

// Ready reports whether this host is the leader and has applied every entry that earlier
// leaders acknowledged.
func (q *Quorum) Ready() bool { return q.readyTerm() != 0 }

// readyTerm returns the current term if this host is Ready, and otherwise 0.
func (q *Quorum) readyTerm() uint64 {
	term, _ := q.leadership()
	if term == 0 || !q.IsLeader() || q.raft.CurrentTerm() != term {
		return 0
	}
	return term
}

// leadership returns the cached ready term, and a channel that is closed when it changes.
func (q *Quorum) leadership() (term uint64, changed <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.term, q.changed
}

func (q *Quorum) setReady(term uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.term == term {
		return
	}
	q.term = term
	close(q.changed)
	q.changed = make(chan struct{})
}

// followLeadership updates readiness from Raft's leadership signals. Raft's channel keeps only
// the latest signal, so "gained" may hide a loss, and every signal resets readiness.
func (q *Quorum) followLeadership() {
	for {
		select {
		case leads := <-q.raft.LeaderCh():
			q.setReady(0)
			if leads {
				q.establishLeadership()
			}
		case <-q.ctx.Done():
			q.setReady(0)
			return
		case <-q.dead:
			q.setReady(0)
			return
		}
	}
}

// establishLeadership commits a barrier and then marks this host ready. Only after the barrier
// does the state machine hold everything that earlier leaders acknowledged.
func (q *Quorum) establishLeadership() {
	select {
	case <-q.admission.open: // a sole voter can be elected before it has passed the rollback check
	case <-q.ctx.Done():
		return
	case <-q.dead:
		return
	}

	term := q.raft.CurrentTerm()
	for q.IsLeader() && q.raft.CurrentTerm() == term {
		err := q.barrier()
		if err == nil {
			if q.IsLeader() && q.raft.CurrentTerm() == term {
				q.setReady(term)
				q.signalCommit() // followers may not know what earlier leaders committed
				q.log.Info("leadership acquired", "term", term, "index", q.cfg.FSM.Applied())
			}
			return
		}

		q.log.Debug("barrier", "term", term, "err", err)
		select {
		case <-time.After(retryDelay): // a leadership transfer is in progress
		case <-q.ctx.Done():
			return
		case <-q.dead:
			return
		}
	}
}

// barrier returns when the state machine has applied everything that was in
// the log before it.
func (q *Quorum) barrier() error {
	return q.wait(func() raft.Future { return q.raft.Barrier(enqueueTimeout) })
}

// wait runs a Raft call and waits for its result. It returns early if the store fails, because
// Raft may then never complete the call.
func (q *Quorum) wait(call func() raft.Future) error {
	if !q.calls.enter() {
		return raft.ErrRaftShutdown
	}

	done := make(chan error, 1)
	go func() {
		defer q.calls.leave()
		done <- q.await(call())
	}()
	select {
	case err := <-done:
		return err
	case <-q.dead:
		return raft.ErrRaftShutdown
	}
}

// stepDownTimeout is how long a failed leader waits for its TimeoutNow request to be delivered.
const stepDownTimeout = 500 * time.Millisecond

// stepDown asks the most up-to-date voter to start an election immediately, instead of after
// the heartbeat timeout. Raft's own leadership transfer would need the failed log store. This
// host can no longer commit: its store rejects writes, and q.dead is closed.
func (q *Quorum) stepDown() {
	if !q.IsLeader() {
		return
	}
	voters, _, err := q.voters()
	if err != nil {
		return
	}

	var next fleet.NodeID
	var most mark
	for _, id := range voters {
		m := q.marks.of(id)
		if id != q.cfg.Self && most.behind(m.ackTerm, m.ack) {
			next = id
			most = m
		}
	}
	if next == "" {
		return
	}

	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(q.cfg.Self),
		Addr:            []byte(q.cfg.Self),
	}}
	sent := make(chan struct{})
	go func() { // exits on a response, or when the caller closes the transport
		defer close(sent)
		// On failure, the heartbeat timeout triggers the election.
		_ = q.trans.TimeoutNow(raft.ServerID(next), raft.ServerAddress(next), req, &raft.TimeoutNowResponse{})
	}()

	select {
	case <-sent:
	case <-time.After(stepDownTimeout):
	}
}

// Lead runs f whenever this host is the ready leader, until ctx is done. f's context is
// canceled when leadership is lost; f must then return promptly, and Lead waits for it before
// running it again. If f fails while this host is still the leader, it is restarted after a
// short delay.
func (q *Quorum) Lead(ctx context.Context, f func(ctx context.Context) error) error {
	for {
		term, changed := q.leadership()
		var again <-chan time.Time
		if term != 0 {
			if err := lead(ctx, changed, f); err != nil {
				q.log.Error("leader task failed", "term", term, "err", err)
				again = time.After(leadRetry)
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-q.ctx.Done():
			return nil
		case <-changed:
		case <-again:
		}
	}
}

// lead runs f once. It discards f's error if f was canceled.
func lead(ctx context.Context, lost <-chan struct{}, f func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	done := make(chan error, 1)
	go func() { done <- f(ctx) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	case <-lost:
		cancel(errLost)
	}

	<-done
	return nil
}
