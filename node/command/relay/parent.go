package relay

// A command reaches its hosts through a tree. A parent sends each child an order: the command, and
// the targets of the child's subtree as a list of items. The child itself is the first item, and
// each item's Below counts the following items that are under it. Reports about these targets come
// back on the same stream.
//
// If a child fails, the targets that have not reported yet are reassigned: the next of them becomes
// the child, or the parent contacts each one itself if only a few remain.

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

const (
	// maxDirect is the largest number of a failed child's targets that the parent contacts
	// individually. With more, the next target becomes the relay.
	maxDirect = 16

	// maxOpening limits how many children a parent waits on at once to accept an order.
	maxOpening = 128

	// noState is the state of a target that has not reported.
	noState rpc.DeliverState = 0
)

// Stream is a parent's connection to one child, implemented by rpc.CarryStream. Send and Recv
// may run concurrently; Close ends both.
type Stream interface {
	Send(*rpc.CarryDown) error
	Recv() (*rpc.CarryUp, error)
	Close() error
}

// ParentConfig holds a Parent's dependencies. Its functions are called concurrently for
// different children.
type ParentConfig struct {
	// Open sends an order to a child and returns when the response starts.
	Open func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (Stream, error)

	// OnReports receives a child's reports, without duplicates and only for the child's own
	// targets. It returns the positions of the reports that it rejects, which count against the
	// child. The child's stream is not processed until it returns.
	OnReports func(child fleet.NodeID, reports []rpc.CarrySaid) (rejected map[int]bool)

	// Lost is called for a target from which no response could be obtained.
	Lost func(item rpc.CarryItem, why string)

	// OnDetached is called for targets that accepted the order but whose child stream has ended.
	// Their results arrive by another route.
	OnDetached func(items []rpc.CarryItem)

	// Failed, if not nil, is called when a child fails as a relay.
	Failed func(f Failure)

	// Pace learns how quickly children accept orders, and sets their deadline accordingly.
	Pace *Pace

	Targets int // total number of targets of the command
}

// Failure describes how a child failed as a relay.
type Failure struct {
	Child      fleet.NodeID
	Reason     string
	About      fleet.NodeID // the last target for which a report was rejected
	Reassigned int          // targets reassigned from the child
	Invalid    int          // rejected reports: not for one of the child's targets, or not signed by the target
	Duplicates int          // duplicate reports
	Busy       bool         // the child was overloaded, which does not count against it
}

// Parent forwards one order to its children, monitors them, and reassigns the targets of those
// that fail.
type Parent struct {
	cfg   ParentConfig
	order rpc.CarryOrder // with Items cleared
	slots chan struct{}  // semaphore for maxOpening

	mu       sync.Mutex // guards children
	children map[*child]struct{}
}

// NewParent returns a Parent for order. It ignores order.Ticket and order.Items, which are
// arguments of Carry.
func NewParent(cfg ParentConfig, order *rpc.CarryOrder) *Parent {
	p := &Parent{cfg: cfg, order: *order, slots: make(chan struct{}, maxOpening), children: map[*child]struct{}{}}
	p.order.Items = nil
	return p
}

// Carry forwards the order to branches, each a subtree laid out like rpc.CarryOrder.Items. It
// returns when all children have finished or ctx is done.
func (p *Parent) Carry(ctx context.Context, signedTicket []byte, branches [][]rpc.CarryItem) {
	var wg sync.WaitGroup
	for _, items := range branches {
		wg.Go(func() { p.forwardToSubtree(ctx, signedTicket, items) })
	}
	wg.Wait()
}

// forwardToSubtree forwards the order to one subtree, failing over to other children as needed.
func (p *Parent) forwardToSubtree(ctx context.Context, signedTicket []byte, items []rpc.CarryItem) {
	for {
		unanswered, failure := p.runChild(ctx, signedTicket, items)
		failure.explainBadReports()
		if ctx.Err() != nil || len(unanswered) == 0 {
			p.reportIfAtFault(failure)
			return
		}

		// The failed child is not tried again, even as a plain target. Items keep their order, so it
		// can only be the first.
		if head := unanswered[0]; head.Node == failure.Child {
			p.cfg.Lost(head, failure.Reason)
			unanswered = unanswered[1:]
		}
		failure.Reassigned = len(unanswered)
		p.reportIfAtFault(failure)
		if len(unanswered) == 0 {
			return
		}

		if len(unanswered) <= maxDirect {
			p.Carry(ctx, signedTicket, separateBranches(unanswered))
			return
		}
		items = Flat(unanswered)
	}
}

// explainBadReports makes the child's invalid or duplicate reports, if any, the failure's reason.
func (f *Failure) explainBadReports() {
	if f.Invalid+f.Duplicates > 0 {
		f.Reason = "sent invalid or duplicate reports"
	}
	if f.About != "" && f.About != f.Child {
		f.Reason += fmt.Sprintf(", most recently for host %s, which may itself be the cause", f.About)
	}
}

// reportIfAtFault calls ParentConfig.Failed if the child did harm as a relay. Every stream ends
// with a Failure value, including those that delivered everything.
func (p *Parent) reportIfAtFault(f Failure) {
	didHarm := f.Reassigned+f.Invalid+f.Duplicates > 0
	if p.cfg.Failed != nil && didHarm && !f.Busy {
		p.cfg.Failed(f)
	}
}

// separateBranches makes each item a subtree of its own.
func separateBranches(items []rpc.CarryItem) (branches [][]rpc.CarryItem) {
	for _, item := range items {
		item.Below = 0
		branches = append(branches, []rpc.CarryItem{item})
	}
	return branches
}

// Flat returns items as a subtree in which all others are direct children of the first.
func Flat(items []rpc.CarryItem) []rpc.CarryItem {
	flat := slices.Clone(items)
	for i := range flat {
		flat[i].Below = 0
	}
	flat[0].Below = uint32(len(flat) - 1)
	return flat
}

func (p *Parent) remember(c *child) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.children[c] = struct{}{}
}

func (p *Parent) forget(c *child) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.children, c)
}

// Forward sends a voter's message to the children whose subtrees it applies to. Malformed
// messages are dropped.
func (p *Parent) Forward(m *rpc.CarryDown) {
	if w, err := parseMessage(m); err == nil {
		p.forward(w)
	}
}

// forward implements Forward, and returns the number of children that the message applies to.
func (p *Parent) forward(w *voterMessage) (recipients int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.children {
		if !c.claim(w) {
			continue
		}
		recipients++
		select {
		case c.down <- w.message:
		default: // the queue is full; maxDown explains why dropping is safe
		}
	}
	return recipients
}
