package quorum

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
)

// ReadIndex returns a log index for a linearizable read. A state machine that has applied it
// holds every entry that any leader acknowledged before the call. On a follower, it fails with
// NotLeader or NoQuorum. Concurrent callers share one leadership check, which always starts
// after their calls.
func (q *Quorum) ReadIndex(ctx context.Context) (uint64, error) {
	if q.readyTerm() == 0 {
		return 0, q.errNotLeader()
	}
	b, ok := q.reads.join(&q.workers, &q.calls)
	if !ok {
		return 0, errStopping()
	}

	select {
	case <-b.done:
		return b.index, b.err
	case <-ctx.Done():
		return 0, fleet.Errorf(fleet.Unavailable, "leadership not confirmed in time: %w", context.Cause(ctx))
	case <-q.dead:
		return 0, errStopping()
	}
}

// confirm verifies with a majority of voters that this host is still the leader.
func (q *Quorum) confirm() error { return q.wait(q.raft.VerifyLeader) }

// verify confirms that this host is still the ready leader in the same term, and returns the
// applied index. No further wait is needed: this leader has applied everything that it
// acknowledged, and earlier leaders' entries precede the term's barrier.
func (q *Quorum) verify() (uint64, error) {
	term := q.readyTerm()
	if term == 0 {
		return 0, q.errNotLeader()
	}

	// Heartbeats are the cheap proof. If they cannot be trusted, commit a barrier; see proof.go.
	strict := q.doubt.exists(time.Now()) || q.hasNonvoters()
	if !strict {
		if err := q.confirm(); err != nil {
			return 0, q.errNotLeader()
		}
		strict = q.doubt.exists(time.Now()) // a late response may have raised doubt during the check
	}
	if strict {
		if err := q.barrier(); err != nil {
			return 0, q.errNotLeader()
		}
	}

	if q.readyTerm() != term {
		return 0, q.errNotLeader()
	}
	return q.cfg.FSM.Applied(), nil
}

// hasNonvoters reports whether the configuration has non-voters, in which case reads go
// through the log. VerifyLeader counts their responses too, so a leader that reaches only
// non-voters would keep serving reads.
func (q *Quorum) hasNonvoters() bool {
	servers := q.raft.GetConfiguration().Configuration().Servers
	return slices.ContainsFunc(servers, func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// readBatches coalesces concurrent reads into one leadership check.
type readBatches struct {
	verify func() (uint64, error)

	mu      sync.Mutex // guards the fields below
	next    *readBatch // callers waiting for the next check, or nil
	running bool       // whether a goroutine is processing batches
}

// readBatch holds the result that the callers of one leadership check share.
type readBatch struct {
	done  chan struct{} // closed once index and err are set
	index uint64
	err   error
}

// join returns the next batch, whose check has not started yet.
func (r *readBatches) join(workers *sync.WaitGroup, calls *gate) (*readBatch, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.next == nil {
		r.next = &readBatch{done: make(chan struct{})}
	}
	if !r.running {
		if !calls.enter() {
			return nil, false
		}
		r.running = true
		workers.Go(func() {
			defer calls.leave()
			r.run()
		})
	}
	return r.next, true
}

// run processes batches one at a time until none is waiting.
func (r *readBatches) run() {
	for {
		r.mu.Lock()
		b := r.next
		r.next = nil
		if b == nil {
			r.running = false
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()

		b.index, b.err = r.verify()
		close(b.done)
	}
}
