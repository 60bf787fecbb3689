package dispatch

// This file decides which request (order) each target of a command needs next. That follows from the
// target's row, which is its committed state, and from its earlier responses.
// A step is one iteration of the command's delivery loop.
//
// A staged command is rate-controlled: its hosts accept it, and then wait for an order to start,
// called a release. The command is stopped once too many hosts have failed. Those that have started
// then finish, and the others are canceled.
//
// trust.json lists the voters. A host with an old version of it may reject a valid order.

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// order is the kind of request sent to a host.
type order uint8

const (
	orderDeliver order = iota
	orderRelease
	orderCancel
	orderQuery // finds a command that the host lost (lost.go), or a result that a restore lost
)

var orderNames = [...]string{
	orderDeliver: "deliver",
	orderRelease: "release",
	orderCancel:  "cancel",
	orderQuery:   "query",
}

func (o order) String() string { return orderNames[o] }

// host is the leader's in-memory delivery state for one target.
type host struct {
	// The current order. setOrder resets these fields.
	kind      order
	orderedAt time.Time     // when it took effect
	relayed   bool          // it was sent through the relay tree
	next      time.Time     // when to resend it if the row has not advanced; zero means now
	backoff   sleep.Backoff // the delays after failures

	// What the leader has sent.
	busy      bool      // an order is in flight
	sentAt    time.Time // when the last order was sent directly
	stop      func()    // cancels the order in flight
	attempted bool      // the host answered an order, or was sent one directly
	held      bool      // the last order that was due had to wait; see Config.Hold and Config.Apart
	renewals  int       // how often its release was renewed
	sentTrust uint32    // newest trust.json version sent to the host

	// What the responses have shown. handleOutcome updates these fields.
	accepted     bool         // the host confirmed that it has the command
	lacksCommand bool         // the host was released, but needs the command first
	queued       bool         // the host was released, but must run other commands first
	notStarted   bool         // the host confirmed, after too many targets failed, that it has not started
	cancelAcked  bool         // the host acknowledged a cancel, so it no longer waits for a release
	staleTrust   bool         // the host may need a newer trust.json
	refusal      string       // the host's latest reason for not accepting the command
	failedRelay  fleet.NodeID // the relay that failed to reach the host

	answeredAt      time.Time // when the host last responded
	unansweredSince time.Time // when the first order after that was sent, if it has failed
}

func (l *deliveryLoop) host(index uint32) *host {
	h := l.hosts[index]
	if h == nil {
		h = &host{backoff: sleep.Backoff{First: firstRetry, Max: maxRetry}}
		l.hosts[index] = h
	}
	return h
}

// setOrder switches a host to a new order and abandons the previous one, whether or not it arrived.
func (h *host) setOrder(kind order, now time.Time) {
	h.kind = kind
	h.orderedAt = now
	h.relayed = false
	h.next = time.Time{}
	h.backoff.Reset()
	if h.busy {
		h.stop()
	}
}

// since returns when the host's current order took effect.
func (h *host) since() time.Time {
	if h == nil {
		return time.Time{}
	}
	return h.orderedAt
}

// agenda is the work that one pass over a command's active rows found.
type agenda struct {
	due     [len(orderNames)][]uint32 // targets that are due, by kind of order
	nextDue time.Time                 // when the next host is due; zero if none is
	giveUp  int64                     // earliest stamp at which a row expires
	anyOpen bool                      // giveUp comes from an unfinished row
	extend  bool                      // an online host could miss the delivery deadline
	offline []uint32                  // targets to give up on
}

// wakeBy makes the next step happen at t or earlier.
func (a *agenda) wakeBy(t time.Time) {
	if a.nextDue.IsZero() || t.Before(a.nextDue) {
		a.nextDue = t
	}
}

// expireBy records the deadline of an unfinished row.
func (a *agenda) expireBy(stamp int64) {
	if !a.anyOpen || stamp < a.giveUp {
		a.giveUp = stamp
	}
	a.anyOpen = true
}

// refreshOrders updates each host's order from its row, and returns what is due. trust is the current
// version of trust.json.
func (l *deliveryLoop) refreshOrders(c *fleet.Command, trust uint32, now time.Time) agenda {
	mustWait := l.heldRowPredicate(c)

	todo := agenda{giveUp: c.Created}
	if row := l.rows.firstStaged(); row != nil {
		// Staged rows need no order, and all have the same deadline.
		const accepted = true
		todo.expireBy(giveUpAt(c, row, accepted, time.Time{}))
	}

	for row := range l.rows.active() {
		kind, wanted := l.order(c, row)
		h := l.hosts[row.Index] // nil if this leader has had no order for the target
		if wanted {
			h = l.assignOrder(c, row.Index, kind, now)
		}

		if !row.State.Final() {
			accepted := h != nil && h.accepted
			todo.expireBy(giveUpAt(c, row, accepted, h.since()))
		}
		if !wanted {
			continue
		}
		l.watchUnanswered(&todo, c, row, now)

		// A newer trust.json may change the answer, so retry immediately, once per version.
		// A query carries no trust.json.
		if kind != orderQuery && h.staleTrust && h.sentTrust < trust {
			h.next = time.Time{}
		}

		undelivered := kind == orderDeliver && row.State == fleet.Pending && !h.accepted
		switch {
		case h.busy:
			// The outcome starts another step.
		case undelivered && !now.Before(l.d.deliveryDeadline(c, row.Index)):
			// It is too late to deliver, and the row will expire.
		case kind != orderCancel && mustWait(row):
			h.held = true
			todo.wakeBy(now.Add(maxRetry)) // poll, because a lifted hold does not wake the delivery loop
		case now.Before(h.next):
			todo.wakeBy(h.next)
		default:
			h.held = false
			todo.due[kind] = append(todo.due[kind], row.Index)
		}
		if undelivered {
			l.planExtension(&todo, c, row.Index, now)
		}
	}
	return todo
}

// heldRowPredicate returns a function that reports whether the order for a row must wait. That is
// the case if deliveries to its host are suspended, or if other hosts must finish before it starts.
func (l *deliveryLoop) heldRowPredicate(c *fleet.Command) func(*fleet.Invocation) bool {
	waitsForOtherHosts := func(fleet.NodeID) bool { return false }
	if !c.Staged() { // staged commands check this when targets are released
		waitsForOtherHosts = l.mustWaitPredicate(c)
	}
	return func(row *fleet.Invocation) bool {
		if l.isDeliverySuspended(c, row.Index) {
			return true
		}
		return row.State == fleet.Pending && waitsForOtherHosts(c.Targets[row.Index])
	}
}

// assignOrder makes kind the current order of a target, and returns the target's state.
func (l *deliveryLoop) assignOrder(c *fleet.Command, index uint32, kind order, now time.Time) *host {
	h := l.host(index)
	if kind == h.kind {
		return h
	}

	wasReleased := h.kind == orderRelease
	h.setOrder(kind, now)
	if wasReleased && kind == orderDeliver && c.Stopped() {
		h.next = now.Add(releaseGrace) // the release may still be on its way
	}
	if l.isRoutineQuery(kind) {
		h.next = now.Add(queryIntervalOf(c))
	}
	return h
}

// isRoutineQuery reports whether an order is a query that can wait. After a restore it cannot: the
// host may have reported its result already, and does not send it twice.
func (l *deliveryLoop) isRoutineQuery(kind order) bool { return kind == orderQuery && !l.restored }

// order returns the order to send to a row's host, or false if there is none.
func (l *deliveryLoop) order(c *fleet.Command, row *fleet.Invocation) (kind order, wanted bool) {
	h := l.hosts[row.Index]
	switch row.State {
	case fleet.Pending:
		return orderDeliver, true
	case fleet.Released:
		return orderForReleased(c, h), true
	case fleet.InProgress:
		return orderQuery, true
	case fleet.CancelPending, fleet.CancelInProgress:
		return orderCancel, true
	case fleet.Terminated, fleet.DeliveryTimedOut:
		return orderCancel, mayBeStranded(c, row) && !l.notified(row.Index)
	}
	return 0, false
}

// orderForReleased returns the order for a target whose release is committed, but whose start is
// not. h is nil if this leader has had no order for the target.
func orderForReleased(c *fleet.Command, h *host) order {
	if c.Stopped() {
		if h != nil && h.notStarted {
			return orderCancel
		}
		// The host may have started without the leader knowing, and a running command must continue.
		// Redeliver to find out.
		return orderDeliver
	}
	if h != nil && h.lacksCommand {
		return orderDeliver
	}
	return orderRelease
}

// mayBeStranded reports whether the host of a final row may still hold the staged command,
// waiting for a release that will never come. This happens if the command was stopped or the
// host's acceptance arrived too late.
func mayBeStranded(c *fleet.Command, row *fleet.Invocation) bool {
	neverReleased := c.Staged() && row.Released == 0
	return neverReleased && (row.State == fleet.Terminated || row.State == fleet.DeliveryTimedOut)
}

// notified reports whether a host knows that it will not be released.
func (l *deliveryLoop) notified(index uint32) bool {
	if h := l.hosts[index]; h != nil && h.cancelAcked {
		return true
	}
	return l.fanout != nil && l.fanout.hasResult(index)
}

// allNotified reports whether every stranded host knows that it will not be released.
func (l *deliveryLoop) allNotified(c *fleet.Command) bool {
	for row := range l.rows.active() {
		if mayBeStranded(c, row) && !l.notified(row.Index) {
			return false
		}
	}
	return true
}
