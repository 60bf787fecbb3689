package audit

// This file commits the audit records that this voter has queued (notes). It sends them in batches to
// the leader, which appends each batch to the Raft log. A note stays queued until it is committed.

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// Wait returns when the log has the activities that were added before, or ctx is done.
func (n *Notes) Wait(ctx context.Context) {
	// Queued notes have strictly increasing times, so a time identifies a position in the queue.
	n.mu.Lock()
	upTo := n.last
	for len(n.waiting) > 0 && n.waiting[0].At <= upTo && ctx.Err() == nil {
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		n.mu.Lock()
	}
	n.mu.Unlock()
}

// run commits the waiting notes in batches until ctx is done.
func (n *Notes) run(ctx context.Context) {
	defer n.enqueueAggregated() // saves the aggregated notes in the file, for the next start
	counting := time.NewTicker(countEvery)
	defer counting.Stop()

	for ctx.Err() == nil {
		n.mu.Lock()
		batch := firstBatch(n.waiting)
		n.mu.Unlock()

		var again <-chan time.Time
		if len(batch) > 0 {
			n.commitAndPause(ctx, batch)

			// More notes may be waiting. Continue through the select, so that they do not starve the ticker.
			again = time.After(0)
		}

		select {
		case <-ctx.Done():
		case <-counting.C:
			n.enqueueAggregated()
		case <-n.wake:
		case <-again:
		}
	}
}

// commitAndPause tries once to commit the batch at the front of the queue, and then waits until the
// next attempt is due. A failed batch stays in the queue.
func (n *Notes) commitAndPause(ctx context.Context, batch []entry.Note) {
	if err := n.send(ctx, batch); err != nil {
		n.log.Debug("cannot commit audit notes yet", "err", err)
		sleep.For(ctx, noteRetry)
	} else {
		n.dropCommitted(len(batch))
	}
	sleep.For(ctx, notePause)
}

// dropCommitted removes the first count notes from the queue, once they are committed.
func (n *Notes) dropCommitted(count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waiting = slices.Clone(n.waiting[count:])
	n.rewrite()
	close(n.changed)
	n.changed = make(chan struct{})
}

// firstBatch returns the first notes that fit one entry.
func firstBatch(notes []entry.Note) []entry.Note {
	size := 0
	for i := range notes {
		size += len(wire.MustMarshal(&notes[i]))
		if i == entry.MaxNotes || size > maxBatch {
			return notes[:i:i]
		}
	}
	return slices.Clip(notes)
}

func (n *Notes) send(ctx context.Context, notes []entry.Note) error {
	switch leader := n.host.Leader(); leader {
	case "":
		return errors.New("there is no leader")
	case n.host.ID():
		return n.propose(ctx, leader, notes)
	default:
		_, err := rpc.MethodNote.Call(ctx, n.host.QuorumRPC(), rpc.QuorumHost(leader), &rpc.NoteRequest{Notes: notes})
		return err
	}
}

func (n *Notes) propose(ctx context.Context, voter fleet.NodeID, notes []entry.Note) error {
	a, err := n.host.Propose(ctx, &entry.Notes{Stamp: n.host.Stamp().UnixNano(), Voter: voter, Notes: notes})
	if err != nil {
		return err
	}
	return a.Err
}
