package relay

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

const (
	// direct is how many targets of a child that failed are carried to one by
	// one; for more the next in the order takes its place.
	direct = 16

	// maxOpening bounds the children that a parent waits to accept at once.
	maxOpening = 128
)

// Stream is a parent's way to one child: rpc.CarryStream. Send and Recv may run
// at the same time; Close ends both.
type Stream interface {
	Send(*rpc.CarryDown) error
	Recv() (*rpc.CarryUp, error)
	Close() error
}

// ParentConfig is what a Parent works with. Functions are safe for concurrent
// use and are called by many children at once.
type ParentConfig struct {
	// Open gives an order to a child and returns when it begins to answer.
	Open func(ctx context.Context, node fleet.NodeID, order *rpc.CarryOrder) (Stream, error)

	// Said hears what came up from a child: of targets that were given to it,
	// and of each not again what it has heard before. It sets the State of what
	// it does not believe to 0. Nothing else of the child is read meanwhile.
	Said func(child fleet.NodeID, said []rpc.CarrySaid)

	// Lost hears of a target that could not be got to say anything.
	Lost func(item rpc.CarryItem, why string)

	// Parted hears of targets that hold the order when the child that brought
	// their word brings nothing more: their results come another way.
	Parted func(items []rpc.CarryItem)

	// Failed hears that a child did not do for targets what it was asked; nil
	// does not hear.
	Failed func(f Failure)

	Pace *Pace

	Targets int // of the whole command
}

// Failure is what a child did wrong.
type Failure struct {
	Child fleet.NodeID
	Why   string
	About fleet.NodeID // a target whose words were refused
	Taken int          // targets that were taken over from it
	False int          // words that were refused: of no target of its, or not signed by the host they are about
	Again int          // words that it said before
	Busy  bool         // it said that it has too much to carry, which is no fault
}

// Parent carries one order to the children below it, watches them, and takes
// over what a child does not do.
type Parent struct {
	cfg   ParentConfig
	order rpc.CarryOrder // without items
	slots chan struct{}

	mu       sync.Mutex // guards what follows
	children map[*child]struct{}
}

// NewParent makes the parent of an order, whose items are not looked at.
func NewParent(cfg ParentConfig, order *rpc.CarryOrder) *Parent {
	p := &Parent{cfg: cfg, order: *order, slots: make(chan struct{}, maxOpening), children: map[*child]struct{}{}}
	p.order.Items = nil
	return p
}

// child is one child at work.
type child struct {
	node   fleet.NodeID
	items  []rpc.CarryItem
	stream Stream
	down   chan *rpc.CarryDown

	mu      sync.Mutex
	results map[ticket.ResultID]bool // that came from it and are not acknowledged
}

// maxDown is how many messages wait for a child that does not take them; what
// is over is dropped. A host that does not hear of an acknowledgement reports
// again, and who hears no cancel or release is sent one.
const maxDown = 64

// Carry carries to branches: lists of items, each a subtree in the form of an
// order. It returns when every child has ended, at the latest with ctx.
func (p *Parent) Carry(ctx context.Context, branches [][]rpc.CarryItem) {
	var wg sync.WaitGroup
	for _, items := range branches {
		wg.Go(func() { p.branch(ctx, items) })
	}
	wg.Wait()
}

// branch carries to one subtree, by one child after another if it must.
func (p *Parent) branch(ctx context.Context, items []rpc.CarryItem) {
	for {
		left, failure := p.child(ctx, items)
		if failure.False+failure.Again > 0 {
			failure.Why = "said what is not so, or the same more than once"
		}
		if failure.About != "" && failure.About != failure.Child {
			failure.Why += fmt.Sprintf(", last about %s, whose doing it may be", failure.About)
		}
		if ctx.Err() != nil || len(left) == 0 {
			p.failed(failure)
			return
		}
		head := left[0]
		if head.Node == failure.Child {
			p.cfg.Lost(head, failure.Why)
			left = left[1:]
		}
		failure.Taken = len(left)
		p.failed(failure)
		if len(left) == 0 {
			return
		}
		if len(left) <= direct {
			var alone [][]rpc.CarryItem
			for _, item := range left {
				item.Below = 0
				alone = append(alone, []rpc.CarryItem{item})
			}
			p.Carry(ctx, alone)
			return
		}
		items = Flat(left)
	}
}

func (p *Parent) failed(f Failure) {
	if p.cfg.Failed != nil && !f.Busy && f.Taken+f.False+f.Again > 0 {
		p.cfg.Failed(f)
	}
}

// Flat is a subtree in which the first item carries to each other itself.
func Flat(items []rpc.CarryItem) []rpc.CarryItem {
	flat := slices.Clone(items)
	for i := range flat {
		flat[i].Below = 0
	}
	flat[0].Below = uint32(len(flat) - 1)
	return flat
}

// child gives a subtree to its first item and answers which items nothing was
// heard of when that ended, and how.
func (p *Parent) child(ctx context.Context, items []rpc.CarryItem) (left []rpc.CarryItem, failure Failure) {
	node := items[0].Node
	failure = Failure{Child: node}
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return items, failure
	}
	freed := sync.OnceFunc(func() { <-p.slots })
	defer freed()
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	w := &watch{accept: p.cfg.Pace.Accept(), opened: time.Now(), missing: len(items)}
	if p.cfg.Targets > Crowd {
		w.accept, w.slack = w.accept+crowdSlack, crowdSlack
	}
	order := p.order
	order.Items = items
	type opening struct {
		s   Stream
		err error
	}
	opened := make(chan opening, 1)
	wg.Go(func() {
		s, err := p.cfg.Open(ctx, node, &order)
		opened <- opening{s, err}
	})
	timer := time.NewTimer(w.accept)
	defer timer.Stop()
	var stream Stream
	select {
	case o := <-opened:
		if o.err != nil {
			failure.Why = "could not be given the order: " + cut(o.err.Error())
			failure.Busy = fleet.KindOf(o.err) == fleet.Throttled
			return items, failure
		}
		stream = o.s
	case <-timer.C:
		p.cfg.Pace.Missed(w.opened, time.Now())
		cancel()
		if o := <-opened; o.err == nil {
			_ = o.s.Close() // it came too late: another carries now
		}
		_, failure.Why = w.due()
		return items, failure
	case <-ctx.Done():
		if o := <-opened; o.err == nil {
			_ = o.s.Close() // nobody carries any more
		}
		return items, failure
	}
	c := &child{node: node, items: items, stream: stream, down: make(chan *rpc.CarryDown, maxDown), results: map[ticket.ResultID]bool{}}
	defer p.forget(c)
	defer stream.Close() //nolint:errcheck // ends both directions; what was lost is heard of otherwise
	wg.Go(func() {       // sends, until the stream or ctx ends
		for {
			select {
			case m := <-c.down:
				if stream.Send(m) != nil {
					return // Recv says so too
				}
			case <-ctx.Done():
				return
			}
		}
	})
	p.remember(c)

	messages := make(chan *rpc.CarryUp)
	ended := make(chan error, 1)
	wg.Go(func() {
		for {
			up, err := stream.Recv()
			if err != nil {
				ended <- err
				return
			}
			select {
			case messages <- up:
			case <-ctx.Done():
				return
			}
		}
	})
	known := map[uint32]rpc.DeliverState{} // of items: what was heard last; absent for nothing
	for i := range items {
		known[items[i].Index] = 0
	}
	rest := func() []rpc.CarryItem {
		var left, parted []rpc.CarryItem
		for _, item := range items {
			switch rank(known[item.Index]) {
			case rankNothing:
				left = append(left, item)
			case rankStaged, rankAccepted:
				parted = append(parted, item)
			}
		}
		if len(parted) > 0 && ctx.Err() == nil {
			p.cfg.Parted(parted)
		}
		return left
	}
	for {
		due, why := w.due()
		timer.Reset(time.Until(due))
		select {
		case up := <-messages:
			if w.accepted.IsZero() {
				p.cfg.Pace.Saw(time.Since(w.opened))
				freed()
			}
			w.got(time.Now(), p.take(c, up.Said, known, &failure))
			if failure.False > mostFalse*len(items) {
				return rest(), failure
			}
		case err := <-ended:
			failure.Why = "broke off: " + cut(err.Error())
			return rest(), failure
		case <-timer.C:
			if time.Now().Before(due) {
				continue
			}
			if w.accepted.IsZero() {
				p.cfg.Pace.Missed(w.opened, time.Now())
			}
			failure.Why = why
			return rest(), failure
		case <-ctx.Done():
			return rest(), failure
		}
	}
}

// take gives on what is new in a report and answers of how many targets it is
// the first word.
func (p *Parent) take(c *child, said []rpc.CarrySaid, known map[uint32]rpc.DeliverState, failure *Failure) (fresh int) {
	news := said[:0:0]
	for _, s := range said {
		before, mine := known[s.Index]
		switch {
		case !mine:
			failure.False++
			continue
		case rank(s.State) <= rank(before):
			failure.Again++
			continue
		}
		news = append(news, s)
	}
	if len(news) == 0 {
		return 0
	}
	for _, s := range news { // before it is said: an answer may come at once
		if len(s.Result) > 0 {
			c.expect(ticket.ResultIDOf(s.Result))
		}
	}
	p.cfg.Said(c.node, news)
	for _, s := range news {
		switch {
		case s.State == 0:
			failure.False++
			i := slices.IndexFunc(c.items, func(item rpc.CarryItem) bool { return item.Index == s.Index })
			failure.About = c.items[i].Node
			continue
		case known[s.Index] == 0:
			fresh++
		}
		known[s.Index] = s.State
	}
	return fresh
}

// What may be said of a target, one after another.
const (
	rankNothing = iota
	rankStaged
	rankAccepted
	rankLast
)

func rank(s rpc.DeliverState) int {
	switch s {
	case 0:
		return rankNothing
	case rpc.DeliverStaged:
		return rankStaged
	case rpc.DeliverAccepted:
		return rankAccepted
	}
	return rankLast
}

// mostFalse is how many false words a child may say for each target before it is
// given up: each of them has a signature to check. One that passes on what the
// targets themselves make up says fewer.
const mostFalse = rankLast

func (c *child) expect(id ticket.ResultID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results[id] = true
}

// wants reports whether a message is for a target below this child, or for
// itself. An acknowledgement is for a result that came from it, which is then
// forgotten.
func (c *child) wants(w *word) bool {
	if w.ack == nil {
		return slices.ContainsFunc(c.items, func(item rpc.CarryItem) bool { return w.covers(item.Index) })
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	found := false
	for _, id := range w.ack.Results {
		if c.results[id] {
			found = true
			delete(c.results, id)
		}
	}
	return found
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

// Tell passes a voter's message down, to the children below which somebody wants
// it. What cannot be read goes nowhere.
func (p *Parent) Tell(m *rpc.CarryDown) {
	if w, err := read(m); err == nil {
		p.tell(w)
	}
}

func (p *Parent) tell(w *word) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.children {
		if !c.wants(w) {
			continue
		}
		select {
		case c.down <- w.message:
		default:
		}
	}
}
