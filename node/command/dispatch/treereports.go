package dispatch

// A fanout is the leader's end of the tree of relays that carries one large command. This file
// handles the reports that come up the tree. A report holds a target's receipt for the command, its
// result, or the reason why it did not accept the command. Relays are not trusted, so targets sign
// their receipts and results.
//
// The delivery loop gets the first outcome for each
// target. The context lead lasts as long as the leadership.

import (
	"context"
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// reportHandler returns the handler for reports from the leader's children. A report is
// trusted only if its target signed it. An unsigned report only causes the target to be
// contacted directly.
func (fan *fanout) reportHandler(lead context.Context) func(fleet.NodeID, []rpc.CarrySaid) map[int]bool {
	return func(child fleet.NodeID, reports []rpc.CarrySaid) map[int]bool {
		rejected := map[int]bool{}
		var batch []*pendingAck
		for i := range reports {
			ack, valid := fan.handleReport(lead, child, &reports[i])
			if !valid {
				rejected[i] = true
			}
			if ack != nil {
				batch = append(batch, ack)
			}
		}

		if len(batch) > 0 {
			fan.acks.Go(func() { fan.acknowledge(lead, batch) })
		}
		return rejected
	}
}

// handleReport handles one report that child forwarded. ack is nil unless a result was submitted
// for commit. valid is false if the report's receipt or result is rejected.
func (fan *fanout) handleReport(lead context.Context, child fleet.NodeID, report *rpc.CarrySaid) (ack *pendingAck, valid bool) {
	node := fan.cmd.Targets[report.Index]
	var o outcome

	switch {
	case len(report.Result) > 0:
		return fan.handleResult(lead, child, report)

	case report.State == rpc.DeliverAccepted || report.State == rpc.DeliverStaged:
		if err := fan.verifyReceipt(node, report); err != nil {
			fan.d.cfg.Logger.Warn("rejected invalid delivery receipt", "command", fan.cmd.ID, "node", node, "relay", child, "err", err)
			return nil, false
		}
		o.resp = &rpc.DeliverResponse{State: report.State}

	case report.State == rpc.CarryUnreached:
		o.err = fleet.Errorf(fleet.Unavailable, "relay %s could not reach the host: %s", child, report.Reason)
		o.failedRelay = child

	default:
		// Any other state is unsigned, so the leader confirms it by contacting the host directly.
		o.resp = &rpc.DeliverResponse{State: report.State, Reason: report.Reason}
		o.failedRelay = child
	}

	fan.recordReport(child, report, o)
	return nil, true
}

// handleResult implements handleReport for a report that carries a result.
func (fan *fanout) handleResult(lead context.Context, child fleet.NodeID, report *rpc.CarrySaid) (ack *pendingAck, valid bool) {
	if fan.hasResult(report.Index) {
		fan.updateTarget(report, child)
		return nil, true // the result already arrived by another route and is being acknowledged
	}

	node := fan.cmd.Targets[report.Index]
	reply := make(chan commitResult, 1)
	if err := fan.d.submit(lead, fan.cmd, node, report.Result, report.Detail, reply); err != nil {
		fan.d.cfg.Logger.Warn("failed to accept result from host", "command", fan.cmd.ID, "node", node, "relay", child, "err", err)
		if fleet.KindOf(err) != fleet.Unavailable {
			return nil, false
		}
		// The leader failed, not the relay. The delivery loop retries directly.
		fan.passFirstOutcome(report.Index, outcome{err: err})
		return nil, true
	}

	fan.recordReport(child, report, outcome{submitted: true})
	return &pendingAck{result: ticket.ResultIDOf(report.Result), reply: reply}, true
}

// recordReport updates a target from a report that was not rejected. The delivery loop gets only the
// target's first outcome, so a later report that the command has started is recorded here.
func (fan *fanout) recordReport(child fleet.NodeID, report *rpc.CarrySaid, o outcome) {
	fan.updateTarget(report, child)
	wasFirst := fan.passFirstOutcome(report.Index, o)
	if wasFirst || report.State != rpc.DeliverAccepted {
		return
	}

	// A staged target has started. The counts in fan.cmd are too old to decide how long its row waits.
	if current := fan.d.cfg.Store().Command(fan.cmd.ID); current != nil {
		fan.d.recordAccepted(current, report.Index, fleet.InProgress, "")
	}
}

// passFirstOutcome passes o to the delivery loop if it is the first outcome for the target, and reports
// whether it was.
func (fan *fanout) passFirstOutcome(index uint32, o outcome) bool {
	answered := o.err == nil
	if !fan.settleDelivery(index, answered) {
		return false
	}
	o.index = index
	o.relayed = true
	o.stopped = fan.cmd.Stopped()
	fan.deliver(o)
	return true
}

// hasResult reports whether a target's result has arrived.
func (fan *fanout) hasResult(index uint32) bool {
	fan.mu.Lock()
	defer fan.mu.Unlock()
	target := fan.items[index]
	return target != nil && target.resultArrived
}

// updateTarget updates a target's state from a report forwarded by child.
func (fan *fanout) updateTarget(report *rpc.CarrySaid, child fleet.NodeID) {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	target := fan.items[report.Index]
	if len(report.Result) > 0 || report.State == rpc.DeliverAccepted {
		fan.noteStartLocked(target)
	}

	switch {
	case len(report.Result) > 0:
		target.resultArrived = true
		target.resultWithheld = false
	case len(report.Receipt) > 0:
		target.via = child
		target.commandRunning = report.State == rpc.DeliverAccepted
	default: // the target signed nothing, so there is no proof of a route
		target.detach()
	}
}

// verifyReceipt verifies a host's signed receipt for the command.
func (fan *fanout) verifyReceipt(node fleet.NodeID, report *rpc.CarrySaid) error {
	store := fan.d.cfg.Store()
	row := store.Node(node)
	if row == nil {
		return fleet.Errorf(fleet.Denied, "node %s is not enrolled", node)
	}

	want := ticket.Receipt{
		Fleet:   store.Fleet().ID,
		Command: fan.cmd.ID,
		Attempt: fan.cmd.Attempt,
		Index:   report.Index,
		Staged:  report.State == rpc.DeliverStaged,
	}
	return ticket.VerifyReceipt(report.Receipt, want, row.Key)
}

// A pendingAck is a submitted result, to be acknowledged once reply reports that it is committed.
type pendingAck struct {
	result ticket.ResultID
	reply  <-chan commitResult
}

// acknowledge sends acknowledgements for a batch of results once they are committed. Hosts
// whose results failed to commit get none, and report again.
func (fan *fanout) acknowledge(lead context.Context, batch []*pendingAck) {
	var results []ticket.ResultID
	var index uint64
	for _, p := range batch {
		select {
		case d := <-p.reply:
			if d.err == nil {
				results = append(results, p.result)
				index = max(index, d.index)
			}
		case <-lead.Done():
			return
		}
	}

	for some := range slices.Chunk(results, ticket.MaxAcked) {
		if signed := fan.d.cfg.Tree.SignAck(index, some); signed != nil {
			fan.parent.Forward(&rpc.CarryDown{Ack: signed})
		}
	}
}
