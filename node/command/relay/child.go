package relay

// A command reaches its hosts through a tree. This file is a parent's end of the stream to one child.
// Reports about the targets of the child's subtree (its items) come up the stream. The voters'
// messages go down: cancellations, orders to start (releases), and acknowledgements of results.
//
// The child is not trusted. A report is passed on only if it is about one of the child's own targets
// and advances that target's state.

import (
	"context"
	"maps"
	"slices"
	"sync"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// child is an open stream to one child.
type child struct {
	node    fleet.NodeID
	items   []rpc.CarryItem
	indexes []uint32 // the target indexes of items, ascending
	stream  Stream
	down    chan *rpc.CarryDown // messages for sendLoop
	up      chan *rpc.CarryUp   // messages from receiveLoop
	ended   chan error          // the error that ended receiveLoop; buffered

	// known has the last reported state of each item by target index, or noState. Only
	// the goroutine that monitors the child uses it.
	known map[uint32]rpc.DeliverState

	mu      sync.Mutex
	results map[ticket.ResultID]bool // unacknowledged results from this child
}

// maxDown limits the messages queued for a slow child; any more are dropped. This is safe: a
// host that misses an acknowledgement reports again, and a missed cancel or release is resent
// directly.
const maxDown = 64

// newChild returns the child at the head of a subtree.
func newChild(items []rpc.CarryItem, stream Stream) *child {
	c := &child{
		node:    items[0].Node,
		items:   items,
		stream:  stream,
		down:    make(chan *rpc.CarryDown, maxDown),
		up:      make(chan *rpc.CarryUp),
		ended:   make(chan error, 1),
		known:   map[uint32]rpc.DeliverState{},
		results: map[ticket.ResultID]bool{},
	}
	for i := range items {
		c.known[items[i].Index] = noState
	}
	c.indexes = slices.Sorted(maps.Keys(c.known))
	return c
}

// sendLoop sends queued messages to the child until the stream or ctx ends.
func (c *child) sendLoop(ctx context.Context) {
	for {
		select {
		case m := <-c.down:
			if c.stream.Send(m) != nil {
				return // Recv reports the error too
			}
		case <-ctx.Done():
			return
		}
	}
}

// receiveLoop passes on the child's messages until the stream or ctx ends.
func (c *child) receiveLoop(ctx context.Context) {
	for {
		up, err := c.stream.Recv()
		if err != nil {
			c.ended <- err
			return
		}
		select {
		case c.up <- up:
		case <-ctx.Done():
			return
		}
	}
}

// Ranks order a target's states. Each report must have a higher rank than the last.
const (
	rankNothing = iota
	rankStaged
	rankAccepted
	rankLast
)

func rank(s rpc.DeliverState) int {
	switch s {
	case noState:
		return rankNothing
	case rpc.DeliverStaged:
		return rankStaged
	case rpc.DeliverAccepted:
		return rankAccepted
	}
	return rankLast
}

// maxInvalid is how many invalid reports per target a child may send before it is dropped,
// since each costs a signature check. An honest relay that forwards its targets' invalid
// reports stays within the limit, because it forwards at most one report per target and rank.
const maxInvalid = rankLast

// handleReports passes on a child's new reports and returns how many targets reported for the
// first time.
func (p *Parent) handleReports(c *child, reports []rpc.CarrySaid, failure *Failure) (fresh int) {
	news, repeats := c.newReports(reports, failure)
	if len(news) == 0 {
		return 0
	}

	for _, s := range news { // register first, because the acknowledgement may arrive immediately
		if len(s.Result) > 0 {
			c.expectAck(ticket.ResultIDOf(s.Result))
		}
	}
	rejected := p.cfg.OnReports(c.node, news)

	for i, s := range news {
		if rejected[i] {
			// Its repeats are invalid too, so that a child that floods the parent is dropped at once.
			failure.Invalid += 1 + repeats[s.Index]
			delete(repeats, s.Index) // count them once, even if another report about the target is rejected
			failure.About = c.nodeOf(s.Index)
			continue
		}

		if c.known[s.Index] == noState {
			fresh++
		}
		c.known[s.Index] = s.State
	}
	return fresh
}

// nodeOf returns the host of one of the child's targets.
func (c *child) nodeOf(index uint32) fleet.NodeID {
	i := slices.IndexFunc(c.items, func(item rpc.CarryItem) bool { return item.Index == index })
	return c.items[i].Node
}

// newReports returns the reports of one message that advance the state of one of the child's
// targets. It counts the others in failure. repeats has, by target, how many of those repeat a
// report of the same message.
func (c *child) newReports(reports []rpc.CarrySaid, failure *Failure) (news []rpc.CarrySaid, repeats map[uint32]int) {
	inMessage := map[uint32]rpc.DeliverState{} // not in c.known until OnReports has accepted them
	repeats = map[uint32]int{}
	for _, report := range reports {
		before, isOwnTarget := c.known[report.Index]
		alreadyKnown := rank(report.State) <= rank(before)
		repeatedInMessage := rank(report.State) <= rank(inMessage[report.Index])

		switch {
		case !isOwnTarget:
			failure.Invalid++
		case alreadyKnown:
			failure.Duplicates++
		case repeatedInMessage:
			failure.Duplicates++
			repeats[report.Index]++
		default:
			inMessage[report.Index] = report.State
			news = append(news, report)
		}
	}
	return news, repeats
}

// expectAck records that the acknowledgement of a result must be forwarded to this child.
func (c *child) expectAck(id ticket.ResultID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results[id] = true
}

// claim reports whether a message is for this child or a target below it. For an acknowledgement,
// that is true only once.
func (c *child) claim(message *voterMessage) bool {
	switch {
	case message.cancel != nil:
		return slices.ContainsFunc(c.indexes, message.covers)
	case message.release != nil:
		return slices.ContainsFunc(message.release.Indexes, c.hasTarget) // a release often lists a single target
	default:
		return c.removeAcknowledged(message.ack.Results)
	}
}

// removeAcknowledged stops expecting acknowledgements for results, and reports whether any of them
// came from this child.
func (c *child) removeAcknowledged(results []ticket.ResultID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := false
	for _, id := range results {
		if c.results[id] {
			found = true
			delete(c.results, id)
		}
	}
	return found
}

func (c *child) hasTarget(index uint32) bool {
	_, found := slices.BinarySearch(c.indexes, index)
	return found
}
