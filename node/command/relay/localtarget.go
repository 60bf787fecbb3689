package relay

// A command travels down a tree of hosts, and their reports travel back up. This file runs the command
// on this host, and queues this host's reports for its parent in the tree.
//
// A receipt is a signed report that the host has the command. A staged command does not start until a
// voter releases it. Voters can also cancel a command, and they acknowledge its result once that is committed.

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// localTarget handles the order for this host itself, on relays and leaves alike.
//
// Its reports must advance in rank: staged, accepted, and then either a result or a refusal. They
// come from two goroutines, run and listen, so a report that has been overtaken is dropped.
type localTarget struct {
	relay  *Relay
	ticket *ticket.Ticket
	item   rpc.CarryItem
	up     *upward
	down   chan *voterMessage // voter messages for this host

	sent atomic.Pointer[ticket.ResultID] // ID of the result sent, or nil; written with mu held

	mu        sync.Mutex       // guards lastState, and is locked while queueing a report to preserve ordering
	lastState rpc.DeliverState // last state reported before the result
}

// run delivers the command locally and reports its result, preceded by a receipt if the result
// is not ready quickly.
func (t *localTarget) run(ctx context.Context, job Job, order *rpc.CarryOrder) {
	defer job.Close() // unsubscribe promptly, so that a later result goes straight to a voter
	resp, err := job.Deliver(ctx, &rpc.DeliverRequest{
		Ticket:       order.Ticket,
		Index:        t.item.Index,
		Path:         t.item.Path,
		Document:     order.Document,
		DocumentName: order.DocumentName,
		Parameters:   order.Parameters,
		Operator:     order.Operator,
	})
	if err != nil {
		t.decline(ctx, rpc.DeliverNotReady, err.Error())
		return
	}
	if resultFollows(resp) {
		t.awaitResult(ctx, job, resp.State)
		return
	}
	t.sendFinalResponse(ctx, resp)
}

// resultFollows reports whether resp only confirms that this host has taken the command.
func resultFollows(resp *rpc.DeliverResponse) bool {
	return resp.State == rpc.DeliverAccepted || resp.State == rpc.DeliverStaged
}

// awaitResult sends the job's result. If that takes a while, it first sends a receipt with state.
func (t *localTarget) awaitResult(ctx context.Context, job Job, state rpc.DeliverState) {
	delay := receiptDelay
	switch {
	case state == rpc.DeliverStaged:
		delay = 0 // a staged command has no result until it is released
	case t.ticket.Targets > Crowd:
		delay = crowdedReceiptDelay
	}

	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case s := <-job.Result():
			t.sendResult(ctx, s.Result, s.Detail)
			return
		case <-timer.C:
			t.sendReceipt(ctx, state)
		case <-ctx.Done():
			return
		}
	}
}

// sendReceipt sends a signed receipt for the command to the parent.
func (t *localTarget) sendReceipt(ctx context.Context, state rpc.DeliverState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sent.Load() != nil || rank(state) <= rank(t.lastState) {
		return
	}
	t.lastState = state

	receipt := ticket.SignReceipt(t.relay.cfg.Key, ticket.Receipt{
		Fleet:   t.ticket.Fleet,
		Command: t.ticket.Command,
		Attempt: t.ticket.Attempt,
		Index:   t.item.Index,
		Staged:  state == rpc.DeliverStaged,
	})
	t.up.add(ctx, rpc.CarrySaid{Index: t.item.Index, State: state, Receipt: receipt})
}

// sendFinalResponse sends the result in resp to the parent, or a refusal if it has none.
func (t *localTarget) sendFinalResponse(ctx context.Context, resp *rpc.DeliverResponse) {
	if len(resp.Result) == 0 {
		t.decline(ctx, resp.State, resp.Reason)
		return
	}

	detail := resp.Detail
	if len(detail) > rpc.MaxCarriedDetail {
		detail = nil // the host sends large details directly to a voter
	}
	t.sendResult(ctx, resp.Result, detail)
}

// decline reports that this host did not accept the command. This is its last report through
// the tree; the leader retries directly.
func (t *localTarget) decline(ctx context.Context, state rpc.DeliverState, reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if rank(state) > rank(t.lastState) && t.sent.Load() == nil {
		t.lastState = state
		t.up.add(ctx, rpc.CarrySaid{Index: t.item.Index, State: state, Reason: truncateReason(reason)})
	}
}

func (t *localTarget) sendResult(ctx context.Context, result, detail []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sent.Load() != nil || rank(t.lastState) == rankLast {
		return
	}

	id := ticket.ResultIDOf(result)
	t.sent.Store(&id)
	t.up.add(ctx, rpc.CarrySaid{Index: t.item.Index, State: rpc.DeliverDone, Result: result, Detail: detail})
}

// enqueue queues a message if it is for this host. If the queue is full, it drops the message,
// and the direct retry takes over.
func (t *localTarget) enqueue(msg *voterMessage) {
	sent := t.sent.Load()
	acksResult := msg.ack != nil && sent != nil && msg.ack.Contains(*sent)
	if !acksResult && !msg.covers(t.item.Index) {
		return
	}
	select {
	case t.down <- msg:
	default:
	}
}

// listen handles this host's messages in a separate goroutine, so that journal writes and
// command starts do not delay forwarding.
func (t *localTarget) listen(ctx context.Context, job Job) {
	for {
		select {
		case msg := <-t.down:
			t.handle(ctx, job, msg)
			if msg.ack != nil {
				return // this host is done
			}
		case <-ctx.Done():
			return
		}
	}
}

// handle applies an acknowledgement, cancel or release to this host's command.
func (t *localTarget) handle(ctx context.Context, job Job, msg *voterMessage) {
	var resp *rpc.DeliverResponse
	var err error
	switch {
	case msg.ack != nil:
		job.Acknowledged(*t.sent.Load(), msg.ack.Index) // enqueue passes an acknowledgement only once sent is set
		return
	case msg.cancel != nil:
		resp, err = t.relay.cfg.Cancel(ctx, &rpc.CancelRequest{Cancel: msg.message.Cancel, Index: t.item.Index, Path: t.item.Path})
	default:
		resp, err = t.relay.cfg.Release(ctx, &rpc.ReleaseRequest{Release: msg.message.Release})
	}

	switch {
	case err != nil:
		t.relay.cfg.Logger.Warn("failed to apply relayed cancel or start order", "command", t.ticket.Command, "err", err)
	case len(resp.Result) > 0:
		if !resultFollows(resp) {
			t.sendFinalResponse(ctx, resp)
		}
	case msg.release != nil && resp.State == rpc.DeliverAccepted:
		t.sendReceipt(ctx, rpc.DeliverAccepted)
	}
}
