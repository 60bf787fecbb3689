package relay

// This file runs a parent's stream to one child in the tree that distributes a command. The parent
// sends an order, which holds the command and the targets of the child's subtree (the items, starting
// with the child itself). It then reads reports on those targets until the stream ends or the child
// misses a deadline. parent.go reassigns the targets that did not report.

import (
	"context"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// runChild sends a subtree to its first item and monitors the stream until it ends. It returns
// the items that never responded, and the failure.
func (p *Parent) runChild(ctx context.Context, signedTicket []byte, items []rpc.CarryItem) (unanswered []rpc.CarryItem, failure Failure) {
	failure = Failure{Child: items[0].Node}

	// The slot is held only until the child accepts the order.
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return items, failure
	}
	freeSlot := sync.OnceFunc(func() { <-p.slots })
	defer freeSlot()

	// On return, cancel stops the stream's goroutines before Wait waits for them.
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	w := p.newChildWatch(len(items))
	order := p.order
	order.Ticket = signedTicket
	order.Items = items
	stream, ok := p.open(ctx, cancel, &order, w, &failure)
	if !ok {
		return items, failure
	}

	c := newChild(items, stream)
	defer p.forget(c)
	defer stream.Close() //nolint:errcheck // closes both directions; lost messages are resent directly

	wg.Go(func() { c.sendLoop(ctx) })
	p.remember(c)
	wg.Go(func() { c.receiveLoop(ctx) })

	p.monitor(ctx, c, w, freeSlot, &failure)
	return p.detach(ctx, c), failure
}

// newChildWatch starts the deadlines by which a child must accept an order for this many targets,
// and then report on them.
func (p *Parent) newChildWatch(targets int) *watch {
	w := &watch{accept: p.cfg.Pace.Accept(), opened: time.Now(), targets: targets, missing: targets}

	// The hosts of a large command slow each other down, so their deadlines are longer.
	if p.cfg.Targets > Crowd {
		w.accept += crowdSlack
		w.slack = crowdSlack
	}
	return w
}

// monitor handles a child's reports until its stream or ctx ends, it misses a deadline of w, or it
// sends too many invalid reports. It calls onAccept at the first message, and records the child's
// faults in failure.
func (p *Parent) monitor(ctx context.Context, c *child, w *watch, onAccept func(), failure *Failure) {
	timer := time.NewTimer(w.accept)
	defer timer.Stop()
	for {
		due, why := w.nextDeadline()
		timer.Reset(time.Until(due))

		select {
		case up := <-c.up:
			if w.accepted.IsZero() {
				p.cfg.Pace.Observe(time.Since(w.opened))
				onAccept()
			}
			received := time.Now()
			firstReports := p.handleReports(c, up.Said, failure)
			w.recordMessage(received, firstReports)
			w.excuse(time.Since(received)) // the parent's own processing time does not count against the child
			if failure.Invalid > maxInvalid*len(c.items) {
				return
			}

		case err := <-c.ended:
			failure.Reason = "connection lost: " + truncateReason(err.Error())
			return

		case <-timer.C:
			if time.Now().Before(due) {
				continue
			}
			if w.accepted.IsZero() {
				p.cfg.Pace.Missed(w.opened, time.Now())
			}
			failure.Reason = why
			return

		case <-ctx.Done():
			return
		}
	}
}

// open sends the order for a subtree to its first item, or records in failure why it could not.
// The stream lives as long as ctx, so the timeout cannot be a deadline of ctx: open calls cancel
// instead.
func (p *Parent) open(ctx context.Context, cancel func(), order *rpc.CarryOrder, w *watch, failure *Failure) (Stream, bool) {
	type opening struct {
		stream Stream
		err    error
	}
	opened := make(chan opening, 1)
	go func() { // every case below waits for its result
		stream, err := p.cfg.Open(ctx, order.Items[0].Node, order)
		opened <- opening{stream, err}
	}()

	timer := time.NewTimer(w.accept)
	defer timer.Stop()
	select {
	case o := <-opened:
		if o.err == nil {
			return o.stream, true
		}
		failure.Reason = "did not receive the command: " + truncateReason(o.err.Error())
		failure.Busy = fleet.KindOf(o.err) == fleet.Throttled

	case <-timer.C:
		p.cfg.Pace.Missed(w.opened, time.Now())
		cancel()
		if o := <-opened; o.err == nil {
			_ = o.stream.Close() // opened after the timeout; another child takes over
		}
		_, failure.Reason = w.nextDeadline()

	case <-ctx.Done():
		if o := <-opened; o.err == nil {
			_ = o.stream.Close() // the parent is shutting down
		}
	}
	return nil, false
}

// detach handles the end of a child's stream. It passes the items that accepted the order but have
// no result to OnDetached, and returns those that never responded.
func (p *Parent) detach(ctx context.Context, c *child) (left []rpc.CarryItem) {
	var detached []rpc.CarryItem
	for _, item := range c.items {
		switch rank(c.known[item.Index]) {
		case rankNothing:
			left = append(left, item)
		case rankStaged, rankAccepted:
			detached = append(detached, item)
		}
	}

	if len(detached) > 0 && ctx.Err() == nil {
		p.cfg.OnDetached(detached)
	}
	return left
}
