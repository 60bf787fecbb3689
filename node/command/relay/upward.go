package relay

// A command spreads from the leader down a tree of hosts, and reports about its targets travel back
// up. A report (rpc.CarrySaid) usually carries a receipt, which confirms that the target has the
// command, or the target's result. A host with nothing to report sends its parent heartbeats.
//
// Each message costs the leader about as much as two results. So a relay, which is a host with
// children, holds a report back while it expects more, and sends them as one batch.

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// How long the first report of a batch waits for others.
const (
	flushAfter     = 25 * time.Millisecond  // with up to Crowd targets
	crowdedFlush   = 500 * time.Millisecond // with more
	flushPerTarget = 5 * time.Millisecond   // with more and rate control, for each expected report
)

// upward queues and batches reports for the parent.
type upward struct {
	in     chan rpc.CarrySaid
	ticket *ticket.Ticket
	total  int // targets in this host's subtree, including itself

	released atomic.Int64 // how many of them were told to start, under rate control
	complete atomic.Bool  // this host and its children have nothing more to send or receive
}

func newUpward(t *ticket.Ticket, total int) *upward {
	// A target reports at most three states: staged, accepted and a final one.
	const reportsPerTarget = rankLast
	capacity := min(reportsPerTarget*total, rpc.MaxCarrySaid)
	return &upward{in: make(chan rpc.CarrySaid, capacity), ticket: t, total: total}
}

func (u *upward) add(ctx context.Context, reports ...rpc.CarrySaid) {
	for _, s := range reports {
		select {
		case u.in <- s:
		case <-ctx.Done():
			return
		}
	}
}

// run sends reports and heartbeats until ctx is done or the subtree is complete.
func (u *upward) run(ctx context.Context, send func(*rpc.CarryUp) error) error {
	beat := time.NewTimer(Beat)
	defer beat.Stop()
	flush := time.NewTimer(time.Hour) // idle until the first report resets it
	defer flush.Stop()

	batch := reportBatch{reported: map[uint32]bool{}, finished: map[uint32]bool{}}
	for {
		var sendNow bool
		select {
		case <-ctx.Done():
			return nil
		case <-beat.C:
			allSent := u.complete.Load() && len(u.in) == 0 && len(batch.reports) == 0
			if allSent {
				return nil
			}
			sendNow = true
		case <-flush.C:
			sendNow = len(batch.reports) > 0
		case report := <-u.in:
			u.scheduleFlush(flush, &batch, report.Index)
			batch.add(report)

			nothingToWaitFor := len(batch.finished) == u.total || u.total == 1
			sendNow = batch.full() || nothingToWaitFor || isFailure(&report)
		}

		if sendNow {
			if err := send(batch.take()); err != nil {
				return err
			}
			unanswered := u.total - len(batch.reported)
			beat.Reset(beatInterval(u.total, unanswered))
		}
	}
}

// scheduleFlush sets the timer for sending the batch. Call it before adding the target's report.
func (u *upward) scheduleFlush(flush *time.Timer, batch *reportBatch, target uint32) {
	if len(batch.reports) == 0 {
		flush.Reset(u.flushDelay(batch))
	}

	// The leader sends a large command to further relays only as answers come in. So cut the wait
	// short once every target of this subtree has answered.
	lastToReport := !batch.reported[target] && len(batch.reported) == u.total-1
	if lastToReport && u.ticket.Targets > Crowd {
		flush.Reset(flushAfter)
	}
}

// flushDelay returns how long the first report of a batch waits for others.
func (u *upward) flushDelay(batch *reportBatch) time.Duration {
	if u.ticket.Targets <= Crowd {
		return flushAfter
	}
	if !u.ticket.Staged() {
		return crowdedFlush
	}

	// Under rate control, a waiting report also delays the next targets. So the wait is long only if
	// many targets are about to report.
	unanswered := u.total - len(batch.reported)
	running := max(0, int(u.released.Load())-batch.results)
	delay := time.Duration(unanswered+running) * flushPerTarget
	return min(max(delay, flushAfter), crowdedFlush)
}

// reportBatch collects the reports for the next message to the parent.
type reportBatch struct {
	reports []rpc.CarrySaid
	size    int // bytes added since the last message

	// These track the whole command, so take does not reset them.
	reported map[uint32]bool // targets with any report
	finished map[uint32]bool // targets with a final report
	results  int             // those of them with a result
}

func (b *reportBatch) add(s rpc.CarrySaid) {
	// The result supersedes the receipt, which saves the leader a signature check.
	if b.reported[s.Index] && len(s.Result) > 0 {
		isReceipt := func(old rpc.CarrySaid) bool { return old.Index == s.Index && len(old.Receipt) > 0 }
		b.reports = slices.DeleteFunc(b.reports, isReceipt)
	}
	b.reports = append(b.reports, s)
	b.size += s.Size()

	b.reported[s.Index] = true
	if s.State != rpc.DeliverAccepted && s.State != rpc.DeliverStaged {
		b.finished[s.Index] = true
	}
	if len(s.Result) > 0 {
		b.results++
	}
}

func (b *reportBatch) full() bool {
	return len(b.reports) == rpc.MaxCarrySaid || b.size >= rpc.MaxCarryBytes
}

// take empties the batch and returns its message. Without reports, the message is a heartbeat.
func (b *reportBatch) take() *rpc.CarryUp {
	up := &rpc.CarryUp{Heard: uint32(len(b.reported)), Said: b.reports}
	b.reports = nil
	b.size = 0
	return up
}

// isFailure reports whether s is a failure. Failures are sent without delay, because they can
// stop the command.
func isFailure(s *rpc.CarrySaid) bool {
	switch s.State {
	case rpc.DeliverAccepted, rpc.DeliverStaged:
		return false
	case rpc.DeliverDone:
		r, err := ticket.ParseResult(s.Result)
		return err == nil && r.State.IsError()
	default:
		return true
	}
}
