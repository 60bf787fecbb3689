package dispatch

// This file handles a target's response to a request (an order), and decides when to contact the
// target again. Orders are repeated until the target's committed state, its row, advances.
// A relay is a target that forwards orders to other targets.
//
// A staged command is rate-controlled: its hosts accept it, and then wait for an order to start,
// called a release. The command is stopped once too many hosts have failed.

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// outcome is the result of sending one order.
type outcome struct {
	index       uint32
	kind        order
	relayed     bool         // received through the relay tree
	submitted   bool         // the host's result was already submitted
	failedRelay fleet.NodeID // the relay that reported the failed delivery
	stopped     bool         // too many targets had failed when the order was sent
	resp        *rpc.DeliverResponse
	err         error
}

// handleOutcome updates a host's state after an order completes.
func (l *deliveryLoop) handleOutcome(ctx context.Context, c *fleet.Command, o outcome) {
	h := l.host(o.index)
	h.busy = false
	if !o.relayed { // only direct orders use a delivery slot
		l.busy--
	}

	now := l.d.cfg.Now()
	answered := l.recordResponse(ctx, c, h, o)
	if answered && !h.accepted && o.kind == orderDeliver {
		l.lastDelivery = now
	}
	h.accepted = h.accepted || answered
	h.attempted = h.attempted || answered || o.wasSentDirectly()
	h.trackAnswers(o, now)
	l.trackRelayMiss(c, h, o, answered)

	if o.kind != h.kind {
		return // superseded; setOrder has scheduled the next send
	}
	l.scheduleNext(c, h, o, answered, now)
}

// trackRelayMiss remembers a relay that failed to reach a host. The relay is blamed only once the
// host answers by another route, because the host may simply be offline.
func (l *deliveryLoop) trackRelayMiss(c *fleet.Command, h *host, o outcome, answered bool) {
	switch {
	case o.failedRelay != "":
		h.failedRelay = o.failedRelay
	case answered && h.failedRelay != "": // the relay reported this host as unreachable
		l.d.recordRelayFailure(relay.Failure{Child: h.failedRelay, Reason: missedHosts, Reassigned: 1}, c.ID)
		h.failedRelay = ""
		l.missed++
		if l.missed <= maxMissed && l.d.cfg.Tree.Missed != nil {
			l.d.cfg.Tree.Missed(c.Targets[o.index])
		}
	}
}

// scheduleNext records the effect of a host's current order, and sets when to contact it again.
func (l *deliveryLoop) scheduleNext(c *fleet.Command, h *host, o outcome, answered bool, now time.Time) {
	switch {
	case l.isRoutineQuery(o.kind):
		h.next = now.Add(queryIntervalOf(c))
	case h.lacksCommand && o.kind == orderRelease:
		h.next = time.Time{} // deliver without delay
	case h.lacksCommand && o.kind == orderDeliver && answered:
		h.lacksCommand = false
		h.next = time.Time{} // release without delay
	case answered:
		h.cancelAcked = o.kind == orderCancel
		// The release had to be resent directly, although the host was free to start.
		relayWasLate := o.kind == orderRelease && h.relayed && !h.queued
		if relayWasLate {
			l.fanout.noteLateRelease(o.index)
		}
		h.next = now.Add(redeliver)
		h.backoff.Reset()
	case o.relayed:
		h.next = time.Time{} // retry directly without delay
	default:
		h.next = now.Add(h.backoff.Next())
	}
}

// recordResponse updates h from the host's response, and queues any new state or result for the log.
// It reports whether the host accepted the command or returned its result.
func (l *deliveryLoop) recordResponse(ctx context.Context, c *fleet.Command, h *host, o outcome) (answered bool) {
	if o.submitted {
		return true
	}

	// With allocates, and most responses log nothing.
	log := func() *slog.Logger { return l.d.cfg.Logger.With("command", c.ID, "node", c.Targets[o.index]) }
	if l.d.reportsLost(c.Targets[o.index], o) {
		log().Warn("host lost a command that it had accepted")
		if err := l.d.recordLost(ctx, c, o.index); err != nil {
			log().Warn("failed to record the lost command", "err", err)
		}
		return false
	}
	if o.err != nil {
		log().Debug("host did not answer", "order", o.kind, "err", o.err)
		return false
	}

	switch o.resp.State {
	case rpc.DeliverAccepted:
		l.d.recordAccepted(c, o.index, fleet.InProgress, o.resp.Reason)
		return true
	case rpc.DeliverStaged:
		// The host has the command, but has not started it. As the response to a delivery after a stop,
		// that makes it safe to cancel. As the response to a release, it means that the host is busy.
		l.d.recordAccepted(c, o.index, fleet.Staged, "")
		h.notStarted = o.kind == orderDeliver && o.stopped
		h.queued = o.kind == orderRelease
		return o.kind == orderDeliver // a release is resent until the command starts
	case rpc.DeliverNotHere:
		h.lacksCommand = true
		log().Info("host cannot start a command that it has not received", "reason", o.resp.Reason)
	case rpc.DeliverDone, rpc.DeliverRefused:
		if len(o.resp.Result) == 0 {
			// An unsigned refusal is not final: the host's trust.json or clock may be behind. Retry with
			// our trust.json.
			h.staleTrust = true
			h.refusal = refusalText("refused: ", o.resp.Reason)
			log().Warn("host refused command without a signed result, retrying", "order", o.kind, "reason", o.resp.Reason)
			return false
		}
		if err := l.d.submit(ctx, c, c.Targets[o.index], o.resp.Result, o.resp.Detail, nil); err != nil {
			log().Warn("failed to accept result from host", "order", o.kind, "err", err)
			return false
		}
		return true
	case rpc.DeliverNotReady:
		h.staleTrust = true
		h.refusal = refusalText("not ready: ", o.resp.Reason)
		log().Debug("host is not ready", "reason", o.resp.Reason)
	}
	return false
}

// recordAccepted records that a host has the command, and any reason for a delayed start,
// unless its row already shows this.
func (d *Dispatcher) recordAccepted(c *fleet.Command, index uint32, reported fleet.InvocationState, why string) {
	row := d.cfg.Store().Invocation(c.ID, index)
	if row == nil {
		return
	}
	if nextState := c.Hear(row.State, reported); nextState != row.State {
		d.coll.queueStateUpdate(c, index, reported, why)
	}
}

// refusalText formats a host's refusal for display, as valid UTF-8 of limited length.
func refusalText(state, reason string) string {
	text := state + strings.ToValidUTF8(reason, "?")
	return strings.ToValidUTF8(text[:min(len(text), entry.MaxSaidText)], "") // drops a character that the cut splits
}
