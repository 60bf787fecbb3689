package quorum

import (
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// Raft sends the commit index to followers with the next entry, or after Timing.Commit if
// there is none. Until then, a follower can neither sign a ticket for the committed command
// nor serve a read that must see it. To cut this latency, an idle leader sends the commit
// index immediately.
//
// It sends an empty AppendEntries, as Raft would. Raft does not need the response, and if the
// message is lost, Raft sends its own after Timing.Commit.

// commitNotifyDelay is how long the leader waits for another proposal, which would carry the
// commit index anyway, before notifying followers.
const commitNotifyDelay = time.Millisecond

// signalCommit wakes notifyCommits.
func (q *Quorum) signalCommit() {
	select {
	case q.commitSignal <- struct{}{}:
	default: // already signaled
	}
}

// notifyCommits sends new commit indexes to followers until Raft shuts down.
func (q *Quorum) notifyCommits() {
	notified := map[fleet.NodeID]uint64{}
	for {
		select {
		case <-q.commitSignal:
		case <-q.ctx.Done():
			return
		case <-q.dead:
			return
		}

		if !sleep.For(q.ctx, commitNotifyDelay) {
			return
		}
		if q.proposals.Load() > 0 {
			continue // the pending proposal will signal again
		}

		// A ready leader has committed an entry in its own term, so the last committed entry has that term.
		term := q.readyTerm()
		committed := q.raft.CommitIndex()
		if term == 0 || q.raft.CurrentTerm() != term {
			continue
		}

		servers, err := q.Servers()
		if err != nil {
			return // Raft has shut down
		}
		for _, s := range servers {
			m := q.marks.of(s.ID)
			hasEntry := m.ackTerm == term && m.ack >= committed
			if !hasEntry || notified[s.ID] >= committed {
				continue
			}
			notified[s.ID] = committed
			q.workers.Go(func() { q.notifyCommit(s.ID, term, committed) })
		}
	}
}

// notifyCommit sends the commit index to a follower that already has the entry at that index and term.
func (q *Quorum) notifyCommit(to fleet.NodeID, term, index uint64) {
	req := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax,
			ID:              []byte(q.cfg.Self),
			Addr:            q.trans.EncodePeer(raft.ServerID(q.cfg.Self), q.trans.LocalAddr()),
		},
		Term:              term,
		PrevLogEntry:      index,
		PrevLogTerm:       term,
		LeaderCommitIndex: index,
	}

	var resp raft.AppendEntriesResponse
	if err := q.trans.AppendEntries(raft.ServerID(to), raft.ServerAddress(to), req, &resp); err != nil {
		q.log.Debug("failed to send the commit index to a follower", "peer", to, "err", err)
	}
}
