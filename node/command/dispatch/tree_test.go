package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/command/relay"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/state"
)

// This file runs real relays (node/command/relay) and a real leader in simulated time. The
// hosts and streams are simulated: a host only verifies, journals and reports as
// node/command/runcmd does.

const simLatency = 10 * time.Millisecond

// forest is a world whose hosts are relays.
type forest struct {
	*world
	d      *Dispatcher
	hosts  []*simHost
	takes  time.Duration // run time of a command on a host
	detail []byte        // details of each result
	cpu    sharedCPU

	// blackhole drops messages to dead hosts instead of breaking their streams.
	blackhole bool

	mu        sync.Mutex            // guards what follows
	messages  int                   // messages between hosts, excluding heartbeats and retries to dead hosts
	direct    int                   // deliveries that the leader made itself
	released  int                   // direct releases
	cancelled int                   // direct cancels
	reported  int                   // direct reports of results
	beats     int                   // heartbeats between hosts
	running   int                   // commands running across all hosts
	peak      int                   // maximum of running
	tried     map[fleet.NodeID]bool // hosts that the leader contacted directly
}

// simHost is one host of a forest.
type simHost struct {
	f     *forest
	n     int
	id    fleet.NodeID
	relay *relay.Relay

	mu sync.Mutex // guards what follows
	faults
	ctx      context.Context
	down     context.CancelFunc
	runs     map[fleet.CommandID]int
	results  map[fleet.CommandID][]byte
	accepted map[fleet.CommandID]bool
	stop     map[fleet.CommandID]context.CancelFunc
	staged   map[fleet.CommandID]*ticket.Ticket // commands waiting for a release
	acked    map[fleet.CommandID]bool
	watchers map[*simJob]bool
	streams  []context.CancelFunc // streams opened by parents
	dialled  sync.Map             // hosts that it has a connection to
	unready  bool                 // rejects the next delivery as not ready
}

// faults configures a host's misbehavior. The zero value is a healthy host.
type faults struct {
	evil    *evil
	refuses error                 // returned when asked to relay
	ends    fleet.InvocationState // final state of its commands; 0 means Success
	slow    time.Duration         // extra delay to accept a command, on top of disk latency
	busy    time.Time             // until then no released command begins
	dials   time.Duration         // delay of its first connection to each other host
	diesAt  string                // the step at which it dies
}

// setFaults changes the faults of a running host.
func (h *simHost) setFaults(m faults) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.faults = m
}

// currentFaults returns a host's faults, with a non-nil evil.
func (h *simHost) currentFaults() faults {
	h.mu.Lock()
	defer h.mu.Unlock()
	m := h.faults
	if m.evil == nil {
		m.evil = &evil{}
	}
	return m
}

// evil is the behavior of a compromised relay. Nil functions behave honestly.
type evil struct {
	leaf bool // misbehaves even without children

	// serve returns true to skip normal serving.
	serve func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool

	up    func(up *rpc.CarryUp) []*rpc.CarryUp // replaces each report to its parent
	order func(order *rpc.CarryOrder)          // modifies the order sent to its children
	drops func(m *rpc.CarryDown) bool          // selects the voter messages to drop
}

// newForest returns n healthy hosts without a leader. A command runs for 50 ms.
func newForest(t *testing.T, n int) *forest {
	f := &forest{world: newWorld(t, n), takes: 50 * time.Millisecond, tried: map[fleet.NodeID]bool{}}
	for i := range n {
		f.hosts = append(f.hosts, f.newHost(i))
	}
	return f
}

func (f *forest) newHost(n int) *simHost {
	h := &simHost{
		f: f, n: n, id: f.row(n).ID,
		runs:     map[fleet.CommandID]int{},
		results:  map[fleet.CommandID][]byte{},
		accepted: map[fleet.CommandID]bool{},
		stop:     map[fleet.CommandID]context.CancelFunc{},
		staged:   map[fleet.CommandID]*ticket.Ticket{},
		acked:    map[fleet.CommandID]bool{},
		watchers: map[*simJob]bool{},
	}
	h.ctx, h.down = context.WithCancel(f.t.Context())

	h.relay = relay.New(relay.Config{
		Self: h.id, Fleet: fleetID, Key: key('A', n), Trust: func() *identity.Trust { return f.store().Trust() },
		Time: func() (time.Time, bool) { return time.Now(), true },
		Job:  h.newJob,
		Cancel: func(_ context.Context, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
			return h.cancel(req), nil
		},
		Release: func(_ context.Context, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			return h.release(req), nil
		},
		Open: h.openChild,
		Life: f.t.Context(), Logger: quiet(),
	})
	return h
}

func (h *simHost) newJob(c fleet.CommandID, _ uint32) relay.Job {
	j := &simJob{h: h, command: c, result: make(chan runcmd.Answer, 1)}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watchers[j] = true
	return j
}

// openChild passes an order on to the next host in the tree.
func (h *simHost) openChild(ctx context.Context, to fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error) {
	if evil := h.currentFaults().evil; evil.order != nil {
		changed := *order
		evil.order(&changed)
		order = &changed
	}

	_, connected := h.dialled.LoadOrStore(to, true)
	if delay := h.currentFaults().dials; !connected && delay > 0 && !pauseFor(ctx, delay) {
		return nil, ctx.Err()
	}
	return h.f.open(ctx, h.ctx, to, order)
}

// lead starts a leader that delivers through relays.
func (f *forest) lead(change ...func(*Config)) (stop func()) {
	cfg := f.config()
	cfg.Tree = &TreeConfig{
		Open: func(ctx context.Context, to fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error) {
			return f.open(ctx, f.t.Context(), to, order)
		},
		Fit: func() func(fleet.NodeID) bool { return func(fleet.NodeID) bool { return true } },
		SignAck: func(index uint64, results []ticket.ResultID) []byte {
			return ticket.SignAck(key('Q', 0), &ticket.Ack{Fleet: fleetID, Index: index, Results: results})
		},
	}

	// The leader can also call a host directly. The tests count those calls.
	cfg.Deliver = func(ctx context.Context, to fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
		h := f.hosts[f.world.hosts[to]]
		f.mu.Lock()
		f.direct++
		if h.ctx.Err() == nil || !f.tried[to] {
			f.messages++ // not counting retries to dead hosts, which happen with or without a tree
		}
		f.tried[to] = true
		f.mu.Unlock()

		resp, err := h.deliver(ctx, req)
		if err == nil {
			f.count(1)
		}
		return resp, err
	}
	cfg.Cancel = func(ctx context.Context, to fleet.NodeID, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
		f.count(2)
		f.mu.Lock()
		f.cancelled++
		f.mu.Unlock()

		h := f.hosts[f.world.hosts[to]]
		if h.ctx.Err() != nil {
			return nil, errNoHost
		}
		return h.cancel(req), nil
	}
	cfg.Release = func(_ context.Context, to fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
		f.count(2)
		f.mu.Lock()
		f.released++
		f.mu.Unlock()

		h := f.hosts[f.world.hosts[to]]
		if h.ctx.Err() != nil {
			return nil, errNoHost
		}
		return h.release(req), nil
	}

	for _, c := range change {
		c(&cfg)
	}
	d := New(cfg)
	f.mu.Lock()
	f.d = d
	f.mu.Unlock()

	ctx, cancel := context.WithCancel(f.t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Lead(ctx) }()
	return sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			f.t.Errorf("Lead: %v", err)
		}
	})
}

// shutDown stops the leader and all hosts, and lets their goroutines end.
func (f *forest) shutDown(stopLeader func()) {
	stopLeader()
	for _, h := range f.hosts {
		h.down()
	}
	time.Sleep(time.Minute)
}

// count records n messages between hosts.
func (f *forest) count(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.messages += n
}

// simStream is a stream between two hosts; it ends when either does.
type simStream struct {
	f      *forest
	ctx    context.Context
	cancel context.CancelFunc
	up     chan *rpc.CarryUp
	down   chan *rpc.CarryDown
	served chan error
}

// open sends an order to a host, and serves it there with the host's faults. from ends when the sender
// dies.
func (f *forest) open(ctx, from context.Context, to fleet.NodeID, order *rpc.CarryOrder) (relay.Stream, error) {
	f.count(1)
	if err := order.Validate(); err != nil {
		return nil, err
	}
	n, known := f.world.hosts[to]
	if !known {
		return nil, fmt.Errorf("no host %s", to)
	}
	h := f.hosts[n]
	relays := len(order.Items) > 1

	if !pauseFor(ctx, 2*simLatency) || h.ctx.Err() != nil { // the handshake
		<-ctx.Done() // a dead host never answers
		return nil, ctx.Err()
	}
	if refuses := h.currentFaults().refuses; relays && refuses != nil {
		return nil, refuses
	}
	h.step("opened", relays)

	s := &simStream{f: f, up: make(chan *rpc.CarryUp, 1024), down: make(chan *rpc.CarryDown, 1024), served: make(chan error, 1)}
	s.ctx, s.cancel = context.WithCancel(ctx)
	work, lost := context.WithCancel(s.ctx) // the serving host's context
	h.mu.Lock()
	h.streams = append(h.streams, s.cancel)
	h.mu.Unlock()

	// The stream breaks when either host dies, except that a black hole hides the death of h.
	context.AfterFunc(from, s.cancel)
	context.AfterFunc(h.ctx, func() {
		lost()
		if !f.blackhole {
			s.cancel()
		}
	})

	send := func(up *rpc.CarryUp) error {
		if !pauseFor(work, simLatency) {
			return io.ErrClosedPipe
		}
		ups := []*rpc.CarryUp{up}
		if evil := h.currentFaults().evil; evil.up != nil && (relays || evil.leaf) {
			ups = evil.up(up)
		}

		for _, up := range ups {
			up = &rpc.CarryUp{Accepted: up.Accepted, Heard: up.Heard, Said: slices.Clone(up.Said)} // copy, as serialization would
			if err := up.Validate(); err != nil {
				return err
			}

			if len(up.Said) == 0 && up.Accepted == 0 {
				f.mu.Lock()
				f.beats++
				f.mu.Unlock()
			}
			if len(up.Said) > 0 {
				f.count(1)
				h.step("report", relays)
			}

			select {
			case s.up <- up:
			case <-work.Done():
				return io.ErrClosedPipe
			}
		}
		return nil
	}

	recv := func() (*rpc.CarryDown, error) {
		for {
			select {
			case m := <-s.down:
				h.step("told", relays)
				if evil := h.currentFaults().evil; evil.drops == nil || !evil.drops(m) {
					return m, nil
				}
			case <-work.Done():
				return nil, io.EOF
			}
		}
	}

	go func() {
		defer func() {
			lost()
			if h.ctx.Err() == nil || !f.blackhole {
				s.cancel()
			}
		}()

		if evil := h.currentFaults().evil; evil.serve != nil && relays && evil.serve(order, send, work.Done()) {
			return
		}
		s.served <- h.relay.Serve(work, identity.Peer{Node: "parent"}, order, recv, send)
	}()
	return s, nil
}

// pauseFor sleeps, and returns false if ctx ends first.
func pauseFor(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *simStream) Send(m *rpc.CarryDown) error {
	s.f.count(1)
	select {
	case s.down <- m:
		return nil
	case <-s.ctx.Done():
		return io.ErrClosedPipe
	}
}

func (s *simStream) Recv() (*rpc.CarryUp, error) {
	select {
	case up := <-s.up:
		return up, nil
	case <-s.ctx.Done():
		select {
		case err := <-s.served:
			if err != nil {
				return nil, err
			}
		default:
		}
		return nil, io.EOF
	}
}

func (s *simStream) Close() error {
	s.cancel()
	return nil
}

// step kills a relay that is configured to die at the named step.
func (h *simHost) step(name string, relays bool) {
	h.mu.Lock()
	dies := relays && h.diesAt == name
	h.mu.Unlock()
	if dies {
		h.down()
	}
}

// deliver verifies a ticket, and starts or stages its command unless the host already has it.
func (h *simHost) deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	if h.ctx.Err() != nil {
		return nil, errNoHost
	}
	h.f.cpu.work(ctx)
	if !pauseFor(ctx, simLatency+h.currentFaults().slow) { // disk latency
		return nil, ctx.Err()
	}

	signed, err := ticket.ParseSigned(req.Ticket)
	var t *ticket.Ticket
	if err == nil {
		t, err = signed.Verify(h.f.store().Trust())
	}
	if err != nil {
		return &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: err.Error()}, nil
	}
	named := ticket.VerifyPath(t.Root, t.Targets, req.Index, h.id, req.Path)
	if !named || fleet.Sum(req.Document) != t.Document || time.Now().UnixNano() > t.NotAfter {
		return &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: "not for this host, or not for now"}, nil
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.unready:
		h.unready = false
		return &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: "no time yet"}, nil
	case h.results[t.Command] != nil:
		return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: h.results[t.Command]}, nil
	case h.staged[t.Command] != nil:
		return &rpc.DeliverResponse{State: rpc.DeliverStaged}, nil
	case h.accepted[t.Command]:
		return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
	}

	if t.Staged() {
		h.staged[t.Command] = t
		return &rpc.DeliverResponse{State: rpc.DeliverStaged}, nil
	}
	h.beginLocked(t)
	return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
}

func (h *simHost) beginLocked(t *ticket.Ticket) {
	delete(h.staged, t.Command)
	h.accepted[t.Command] = true
	h.runs[t.Command]++
	running, stop := context.WithCancel(h.ctx)
	h.stop[t.Command] = stop
	go h.run(running, t)
}

// release lets a staged command begin.
func (h *simHost) release(req *rpc.ReleaseRequest) *rpc.DeliverResponse {
	h.f.cpu.work(h.ctx)
	signed, err := ticket.ParseSignedRelease(req.Release)
	if err == nil {
		err = signed.Verify(h.f.store().Trust())
	}
	if err != nil {
		return &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: err.Error()}
	}

	index, _ := state.TargetIndex(h.f.store().Command(signed.Command), h.id)
	if row := h.f.store().Invocation(signed.Command, index); !signed.Covers(index) || row.Released != signed.Released {
		h.f.t.Errorf("host %d is released at %d, its row says %d", h.n, signed.Released, row.Released)
	}

	if time.Now().Before(h.currentFaults().busy) {
		time.Sleep(time.Second) // it waits a moment for a worker
		return &rpc.DeliverResponse{State: rpc.DeliverStaged}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	switch t := h.staged[signed.Command]; {
	case h.results[signed.Command] != nil:
		return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: h.results[signed.Command]}
	case h.accepted[signed.Command]:
	case t == nil:
		return &rpc.DeliverResponse{State: rpc.DeliverNotHere}
	default:
		h.beginLocked(t)
	}
	return &rpc.DeliverResponse{State: rpc.DeliverAccepted}
}

// run runs a command, and reports its result until it is acknowledged.
func (h *simHost) run(running context.Context, t *ticket.Ticket) {
	ended := cmp.Or(h.currentFaults().ends, fleet.Success)

	h.f.mu.Lock()
	h.f.running++
	h.f.peak = max(h.f.peak, h.f.running)
	h.f.mu.Unlock()
	if !pauseFor(running, h.f.takes) {
		ended = fleet.Cancelled
	}
	h.f.mu.Lock()
	h.f.running--
	h.f.mu.Unlock()

	if h.ctx.Err() != nil {
		return
	}
	c := h.f.store().Command(t.Command)
	result := h.f.result(c, h.n, func(r *ticket.Result) {
		r.State = ended
		if h.f.detail != nil {
			r.Detail, r.DetailSize = fleet.Sum(h.f.detail), uint32(len(h.f.detail))
		}
	})

	// The result goes up the tree if a relay is waiting for it.
	h.mu.Lock()
	h.results[t.Command] = result
	wait := time.Duration(0)
	for j := range h.watchers {
		if j.command == t.Command {
			j.result <- runcmd.Answer{State: runcmd.Done, Result: result, Detail: h.f.detail}
			wait = 2 * time.Second
		}
	}
	h.mu.Unlock()

	// Without an acknowledgement, the host reports it to the leader itself.
	for pauseFor(h.ctx, wait) {
		h.mu.Lock()
		done := h.acked[t.Command]
		h.mu.Unlock()
		if done {
			return
		}

		h.f.count(2)
		h.f.mu.Lock()
		h.f.reported++
		d := h.f.d // the leader may have changed
		h.f.mu.Unlock()
		ctx, cancel := context.WithTimeout(h.ctx, time.Second) // there may be no leader
		_, err := d.Report(ctx, h.id, result, h.f.detail)
		cancel()
		if err == nil {
			return
		}
		wait = time.Second
	}
}

// cancel stops a running command, or records that the command must never start.
func (h *simHost) cancel(req *rpc.CancelRequest) *rpc.DeliverResponse {
	signed, err := ticket.ParseSignedCancel(req.Cancel)
	if err == nil {
		err = signed.Verify(h.f.store().Trust())
	}
	if err != nil || !ticket.VerifyPath(signed.Root, signed.Targets, req.Index, h.id, req.Path) || !signed.Covers(req.Index) {
		return &rpc.DeliverResponse{State: rpc.DeliverRefused, Reason: "not for this host"}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.results[signed.Command] != nil:
		return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: h.results[signed.Command]}
	case h.accepted[signed.Command]:
		h.stop[signed.Command]()
		return &rpc.DeliverResponse{State: rpc.DeliverAccepted}
	}

	delete(h.staged, signed.Command)
	h.accepted[signed.Command] = true
	c := h.f.store().Command(signed.Command)
	h.results[signed.Command] = h.f.result(c, h.n, func(r *ticket.Result) {
		r.State = fleet.Cancelled
		r.Started = 0 // by this, the voters tell it from a command that was killed
	})
	return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: h.results[signed.Command]}
}

// A simJob connects a host's relay to one command on that host.
type simJob struct {
	h       *simHost
	command fleet.CommandID
	result  chan runcmd.Answer
}

func (j *simJob) Deliver(ctx context.Context, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	return j.h.deliver(ctx, req)
}

func (j *simJob) Result() <-chan runcmd.Answer { return j.result }

func (j *simJob) Acknowledged(ticket.ResultID, uint64) {
	j.h.mu.Lock()
	defer j.h.mu.Unlock()
	j.h.acked[j.command] = true
}

func (j *simJob) Close() {
	j.h.mu.Lock()
	defer j.h.mu.Unlock()
	delete(j.h.watchers, j)
}

// heads returns the leader's children for a command.
func (f *forest) heads(c *fleet.Command) (heads []*simHost) {
	var items []rpc.CarryItem
	for i, node := range c.Targets {
		items = append(items, rpc.CarryItem{Node: node, Index: uint32(i)})
	}
	for _, b := range Plan(time.Unix(0, c.Created), items, MaxDirect) {
		heads = append(heads, f.hosts[f.world.hosts[b[0].Node]])
	}
	return heads
}

// finish waits until every live host has a final row, checks that none ran twice, and returns
// the elapsed time.
func (f *forest) finish(c *fleet.Command, want fleet.InvocationState) time.Duration {
	f.t.Helper()
	var took time.Duration
	f.until("the rows of all that live", func() bool {
		for _, h := range f.hosts {
			index, _ := state.TargetIndex(c, h.id)
			if h.ctx.Err() == nil && !f.store().Invocation(c.ID, index).State.Final() {
				return false
			}
		}
		took = time.Since(time.Unix(0, c.Created))
		return true
	})

	for _, h := range f.hosts {
		index, _ := state.TargetIndex(c, h.id)
		if got := f.store().Invocation(c.ID, index).State; h.ctx.Err() == nil && got != want {
			f.t.Errorf("host %d: %s, want %s", h.n, got, want)
		}
		h.mu.Lock()
		if n := h.runs[c.ID]; n > 1 {
			f.t.Errorf("host %d ran %d times, want once", h.n, n)
		}
		h.mu.Unlock()
	}
	return took
}

// sent returns the number of messages and of direct deliveries.
func (f *forest) sent() (messages, direct int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.messages, f.direct
}

// blamed logs and returns the relays that the leader blames.
func (f *forest) blamed() (relays []fleet.NodeID) {
	for _, b := range f.d.Blamed() {
		f.t.Logf("%s: %s; reassigned %d, invalid %d, duplicates %d", b.Relay, b.Reason, b.Reassigned, b.Invalid, b.Duplicates)
		relays = append(relays, b.Relay)
	}
	return relays
}

// wantBlamed checks that the leader blames exactly these relays.
func (f *forest) wantBlamed(want ...fleet.NodeID) {
	f.t.Helper()
	if got := f.blamed(); !slices.Equal(got, want) {
		f.t.Errorf("blamed %v, want %v", got, want)
	}
}

func (f *forest) wantNoBlame() {
	f.t.Helper()
	f.wantBlamed()
}

// wantWithin checks how long a command took.
func wantWithin(t *testing.T, took, limit time.Duration) {
	t.Helper()
	if took > limit {
		t.Errorf("the command took %s, want at most %s", took, limit)
	}
}

// simulateForest runs a test on a forest in simulated time, and shuts it down.
func simulateForest(t *testing.T, name string, n int, test func(t *testing.T, f *forest)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newForest(t, n)
			stop := f.lead()
			test(t, f)
			f.shutDown(stop)
		})
	})
}

const forestSize = 500

// TestTree: a command reaches every host through relays, once, with few
// messages, and each result is acknowledged without being reported again.
func TestTree(t *testing.T) {
	for _, n := range []int{65, 200, forestSize} {
		simulateForest(t, fmt.Sprint(n), n, func(t *testing.T, f *forest) {
			c := f.send(1)
			took := f.finish(c, fleet.Success)
			time.Sleep(10 * time.Second)

			f.mu.Lock()
			defer f.mu.Unlock()
			t.Logf("%d hosts: %s, %d messages", n, took, f.messages)

			// Each host costs an order, a report and an acknowledgement. A relay reports two or three
			// times, starting with itself.
			if most := 3*n + 4*len(f.heads(c)); f.messages > most {
				t.Errorf("%d messages for %d hosts, want %d at most", f.messages, n, most)
			}
			if f.direct != 0 {
				t.Errorf("got %d deliveries by the leader itself, want 0", f.direct)
			}
			wantWithin(t, took, time.Second)

			for _, h := range f.hosts {
				h.mu.Lock()
				if !h.acked[c.ID] {
					t.Errorf("host %d was not told that its result is in the log", h.n)
				}
				h.mu.Unlock()
			}
			f.wantNoBlame()
		})
	}
}

// For a slow command, hosts send signed receipts and the leader commits them.
func TestTreeOfLongCommands(t *testing.T) {
	simulateForest(t, "", 100, func(t *testing.T, f *forest) {
		f.takes = 30 * time.Second

		c := f.send(1)
		time.Sleep(2 * time.Second)
		f.wantCount(c, fleet.InProgress, 100)

		f.finish(c, fleet.Success)
		if _, direct := f.sent(); direct != 0 {
			t.Errorf("got %d deliveries by the leader itself, want 0", direct)
		}
		f.wantNoBlame()
	})
}

// Up to 64 targets get direct delivery, as do hosts that cannot be part of a tree.
func TestSmallCommandsGoDirectly(t *testing.T) {
	simulateForest(t, "64", MaxDirect, func(t *testing.T, f *forest) {
		f.finish(f.send(1), fleet.Success)
		if _, direct := f.sent(); direct != MaxDirect {
			t.Errorf("%d deliveries by the leader itself, want %d", direct, MaxDirect)
		}
	})

	simulateForest(t, "unfit", 100, func(t *testing.T, f *forest) {
		f.d.cfg.Tree.Fit = func() func(fleet.NodeID) bool {
			return func(id fleet.NodeID) bool { return f.world.hosts[id]%10 != 0 }
		}
		f.finish(f.send(1), fleet.Success)
		if _, direct := f.sent(); direct != 10 {
			t.Errorf("%d deliveries by the leader itself, want those to the 10 that are not fit", direct)
		}
	})
}

// If a relay dies at any step, every other host still runs the command exactly once.
func TestRelayDies(t *testing.T) {
	for _, step := range []string{"before", "opened", "report", "told"} {
		simulateForest(t, step, 100, func(t *testing.T, f *forest) {
			f.takes = 300 * time.Millisecond // receipts, then results
			c := f.send(1)
			dies := f.heads(c)[0]
			if step == "before" {
				dies.down()
			}
			dies.setFaults(faults{diesAt: step})

			took := f.finish(c, fleet.Success)
			t.Logf("%s", took)

			if dies.ctx.Err() == nil {
				t.Errorf("the relay is alive, want it to die at the step %q", step)
			}
			wantWithin(t, took, 10*time.Second)
			if step == "before" || step == "opened" {
				if b := f.blamed(); !slices.Contains(b, dies.id) {
					t.Errorf("blamed %v, want %s", b, dies.id)
				}
			}
		})
	}
}

// A third of the hosts die during delivery. Every live host runs the command once within 30 s,
// at about three messages per host.
func TestThirdOfTheHostsDies(t *testing.T) {
	testcheck.Long(t)
	t.Run("streams break", func(t *testing.T) { thirdDies(t, false) })
	t.Run("silence", func(t *testing.T) { thirdDies(t, true) })
}

func thirdDies(t *testing.T, blackhole bool) {
	n := forestSize
	simulateForest(t, "", n, func(t *testing.T, f *forest) {
		f.blackhole = blackhole
		c := f.send(1)

		time.Sleep(25 * time.Millisecond) // the first orders are on their way
		for i, h := range f.hosts {
			if i%10 < 3 {
				h.down()
			}
		}

		took := f.finish(c, fleet.Success)
		f.mu.Lock()
		t.Logf("%d hosts, %d dead: %s, %d messages, %d direct deliveries", n, 3*n/10, took, f.messages, f.direct)
		messages := f.messages
		f.mu.Unlock()

		wantWithin(t, took, 30*time.Second)
		// Three messages per host. Relays report twice, starting with themselves.
		if most := 3*n + 2*len(f.heads(c)); messages > most {
			t.Errorf("%d messages for %d hosts, want %d at most", messages, n, most)
		}
	})
}

// An overloaded relay declines the order. Others take over, and it is not blamed.
func TestBusyRelay(t *testing.T) {
	simulateForest(t, "", 100, func(t *testing.T, f *forest) {
		c := f.send(1)
		busy := f.heads(c)[0]
		busy.setFaults(faults{refuses: fleet.Errorf(fleet.Throttled, "this host is already relaying 64 commands")})

		took := f.finish(c, fleet.Success)

		wantWithin(t, took, 2*time.Second)
		f.wantNoBlame()
	})
}

// TestTreeCancel: a cancel goes down the tree and ends the command on every host.
func TestTreeCancel(t *testing.T) {
	simulateForest(t, "", 150, func(t *testing.T, f *forest) {
		f.takes = time.Minute
		c := f.send(1)
		time.Sleep(2 * time.Second)
		before, _ := f.sent()

		f.world.cancel(c)
		took := f.finish(c, fleet.Cancelled)
		t.Logf("%s", took)

		wantWithin(t, took, 4*time.Second) // including the 2 s before the cancel
		f.mu.Lock()
		defer f.mu.Unlock()
		if n := f.messages - before; n > 3*150 {
			t.Errorf("got %d messages for 150 hosts, want at most 3 for each", n)
		}
	})
}

// A compromised relay cannot block delivery or run unauthorized commands, and is blamed.
func TestEvilRelays(t *testing.T) {
	testcheck.Long(t)
	flip := func(b []byte) []byte {
		b = slices.Clone(b)
		b[len(b)/2] ^= 1
		return b
	}
	// changed returns a relay's behavior of editing everything that it reports.
	changed := func(change func(*rpc.CarrySaid)) func(up *rpc.CarryUp) []*rpc.CarryUp {
		return func(up *rpc.CarryUp) []*rpc.CarryUp {
			lie := *up
			lie.Said = slices.Clone(up.Said)
			for i := range lie.Said {
				change(&lie.Said[i])
			}
			return []*rpc.CarryUp{&lie}
		}
	}
	receipt := func(signer int, item rpc.CarryItem) rpc.CarrySaid {
		r := ticket.Receipt{Fleet: fleetID, Command: planCommand(1), Attempt: 1, Index: item.Index}
		return rpc.CarrySaid{Index: item.Index, State: rpc.DeliverAccepted, Receipt: ticket.SignReceipt(key('A', signer), r)}
	}

	for _, tc := range []struct {
		name  string
		evil  func(f *forest) *evil
		takes time.Duration // run time on a host, or 0 for the default
		limit time.Duration // until the command has succeeded everywhere
	}{
		{"swallows all", func(*forest) *evil {
			return &evil{serve: func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool {
				for err := send(&rpc.CarryUp{Accepted: uint32(len(order.Items))}); err == nil; err = send(&rpc.CarryUp{Heard: 3}) {
					select {
					case <-time.After(relay.Beat):
					case <-done:
						return true
					}
				}
				return true
			}}
		}, 0, 2 * relay.ProgressTimeout(time.Second)},
		{"swallows results", func(*forest) *evil {
			return &evil{up: func(up *rpc.CarryUp) []*rpc.CarryUp {
				lie := *up
				lie.Said = slices.DeleteFunc(slices.Clone(up.Said), func(s rpc.CarrySaid) bool { return len(s.Result) > 0 })
				return []*rpc.CarryUp{&lie}
			}}
		}, 300 * time.Millisecond, 4 * time.Second},
		{"alters tickets", func(*forest) *evil {
			return &evil{order: func(o *rpc.CarryOrder) { o.Ticket = flip(o.Ticket) }}
		}, 0, 10 * time.Second},
		{"alters results", func(*forest) *evil {
			return &evil{up: changed(func(s *rpc.CarrySaid) {
				if len(s.Result) > 0 {
					s.Result = flip(s.Result)
				}
			})}
		}, 0, 10 * time.Second},
		{"invents receipts", func(f *forest) *evil {
			return &evil{serve: func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool {
				up := &rpc.CarryUp{Accepted: uint32(len(order.Items))}
				for _, item := range order.Items {
					up.Said = append(up.Said, receipt(999, item))
				}
				_ = send(up)
				<-done
				return true
			}}
		}, 0, 10 * time.Second},
		{"says that nobody is there", func(f *forest) *evil {
			return &evil{serve: func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool {
				up := &rpc.CarryUp{Accepted: uint32(len(order.Items))}
				for _, item := range order.Items {
					up.Said = append(up.Said, rpc.CarrySaid{Index: item.Index, State: rpc.CarryUnreached, Reason: "no"})
				}
				_ = send(up)
				<-done
				return true
			}}
		}, 0, 2 * time.Second},
		{"swaps results", func(*forest) *evil {
			return &evil{up: changed(func(s *rpc.CarrySaid) {
				if len(s.Result) > 0 {
					s.Index ^= 1
				}
			})}
		}, 0, 10 * time.Second},
		{"reaches one after another", func(f *forest) *evil {
			return &evil{serve: func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool {
				_ = send(&rpc.CarryUp{Accepted: uint32(len(order.Items))})
				for _, item := range order.Items {
					select {
					case <-time.After(2 * time.Second):
					case <-done:
						return true
					}
					n := f.world.hosts[item.Node]
					_, _ = f.hosts[n].deliver(f.t.Context(), &rpc.DeliverRequest{
						Ticket: order.Ticket, Index: item.Index, Path: item.Path, Document: order.Document, Parameters: order.Parameters,
					})
					_ = send(&rpc.CarryUp{Said: []rpc.CarrySaid{receipt(n, item)}})
				}
				<-done
				return true
			}}
		}, 0, 3*relay.ProgressTimeout(time.Second) + time.Second},
		{"talks without end", func(f *forest) *evil {
			return &evil{serve: func(order *rpc.CarryOrder, send func(*rpc.CarryUp) error, done <-chan struct{}) bool {
				invalid := rpc.CarrySaid{Index: order.Items[1].Index, State: rpc.DeliverAccepted, Receipt: make([]byte, 100)}
				reports := slices.Repeat([]rpc.CarrySaid{invalid}, rpc.MaxCarrySaid)
				sent := 0
				for send(&rpc.CarryUp{Said: reports}) == nil {
					sent += len(reports)
				}

				if most := 20 * rpc.MaxCarrySaid; sent > most {
					f.t.Errorf("%d invalid reports were processed, want at most %d", sent, most)
				}
				return true
			}}
		}, 0, 2 * time.Second},
		{"repeats", func(*forest) *evil {
			return &evil{up: func(up *rpc.CarryUp) []*rpc.CarryUp { return slices.Repeat([]*rpc.CarryUp{up}, 100) }}
		}, 0, time.Second},
	} {
		simulateForest(t, tc.name, 100, func(t *testing.T, f *forest) {
			if tc.takes > 0 {
				f.takes = tc.takes
			}
			c := f.send(1)
			bad := f.heads(c)[0]
			bad.setFaults(faults{evil: tc.evil(f)})

			took := f.finish(c, fleet.Success)
			time.Sleep(5 * time.Second) // reports that come late
			t.Logf("%s", took)

			wantWithin(t, took, tc.limit)
			f.wantBlamed(bad.id)

			// The next command succeeds too.
			next := f.send(2)
			f.finish(next, fleet.Success)
		})
	}
}

// TestEvilOrders: a host serves no order that k voters did not sign for it, and
// gives none to a host that the ticket does not name.
func TestEvilOrders(t *testing.T) {
	simulateForest(t, "", 80, func(t *testing.T, f *forest) {
		c := f.send(1)
		f.finish(c, fleet.Success)
		signed, err := f.collect(t.Context(), c)
		testcheck.NoError(t, err)

		item := func(n int) rpc.CarryItem { return f.item(c, n) }
		stranger := rpc.CarryItem{Node: f.hosts[9].id, Index: item(8).Index, Path: item(8).Path}
		forged := &ticket.Signed{Ticket: signed.Ticket, Signatures: []ticket.Signature{ticket.Sign(key('Q', 7), signed.Ticket)}}

		old := *c
		old.NotAfter = time.Now().Add(-time.Second).UnixNano()
		oldBytes := ticket.ForCommand(&old, fleetID, 0).Bytes()
		late := &ticket.Signed{Ticket: oldBytes, Signatures: []ticket.Signature{ticket.Sign(key('Q', 0), oldBytes)}}

		for _, tc := range []struct {
			name   string
			signed *ticket.Signed
			doc    string
			items  []rpc.CarryItem
		}{
			{"a ticket that no voter signed", forged, document, []rpc.CarryItem{item(1), item(2)}},
			{"an old ticket", late, document, []rpc.CarryItem{item(1), item(2)}},
			{"another document", signed, `{"schemaVersion":"2.2","mainSteps":[ ]}`, []rpc.CarryItem{item(1), item(2)}},
			{"a host that is not named", signed, document, []rpc.CarryItem{item(1), stranger}},
			{"a host twice", signed, document, []rpc.CarryItem{item(1), item(2), item(2)}},
			{"for another host", signed, document, []rpc.CarryItem{item(2), item(1)}},
		} {
			order := &rpc.CarryOrder{
				Ticket: tc.signed.Encode(), Document: []byte(tc.doc), Parameters: c.Parameters, Items: relay.Flat(tc.items),
			}

			before, _ := f.sent()

			err := f.hosts[1].relay.Serve(t.Context(), identity.Peer{Node: "thief"}, order,
				func() (*rpc.CarryDown, error) { return nil, io.EOF },
				func(*rpc.CarryUp) error {
					t.Errorf("%s: the host sent a report, want none", tc.name)
					return nil
				})

			if fleet.KindOf(err) != fleet.Denied {
				t.Errorf("%s: got %v, want denied", tc.name, err)
			}
			if sent, _ := f.sent(); sent != before {
				t.Errorf("%s: %d messages were sent, want 0", tc.name, sent-before)
			}
		}
	})
}

// The largest details that a host relays must fit in a report.
func TestRelayedDetailFitsReport(t *testing.T) {
	if runcmd.MaxRelayedDetail > rpc.MaxCarriedDetail {
		t.Errorf("hosts relay details of %d bytes, but a report holds only %d", runcmd.MaxRelayedDetail, rpc.MaxCarriedDetail)
	}
}

// If the leader is lost during delivery or execution, the next one builds a new tree for the
// hosts that are still pending. No host runs the command twice.
func TestTreeLeaderChanges(t *testing.T) {
	testcheck.Long(t)
	const ms = time.Millisecond
	for _, after := range []time.Duration{15 * ms, 45 * ms, 75 * ms, 150 * ms, time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newForest(t, 100)
				f.takes = 300 * time.Millisecond
				stop := f.lead()
				c := f.send(1)

				time.Sleep(after)
				stop()
				time.Sleep(time.Second)
				stop = f.lead()
				took := f.finish(c, fleet.Success)
				t.Logf("%s", took)

				wantWithin(t, took, 5*time.Second)
				f.wantNoBlame()
				f.shutDown(stop)
			})
		})
	}
}
