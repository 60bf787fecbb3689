package dispatch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// paced creates a rate-controlled command for all hosts.
func (w *world) paced(n int, concurrency, errors string) *fleet.Command {
	w.t.Helper()
	c := w.sendWith(n, func(r *entry.SendCommandV1) { r.MaxConcurrency, r.MaxErrors = concurrency, errors })
	if !c.Staged() {
		w.t.Fatalf("limits %s and %s do not enable rate control for %d hosts", concurrency, errors, len(c.Targets))
	}
	return c
}

// indexOf indexes rows that fit in one shard.
func indexOf(c *fleet.Command, rows []fleet.Invocation) *rowIndex {
	return &rowIndex{shards: []shardIndex{indexShard(c, rows)}}
}

// Targets are released in growing waves, within MaxConcurrency, and only while the errors are within
// MaxErrors. Each case has the rows of six targets, and the indexes to release next.
func TestNextTurns(t *testing.T) {
	const (
		pd = fleet.Pending
		st = fleet.Staged
		rl = fleet.Released
		ip = fleet.InProgress
		ok = fleet.Success
		no = fleet.Failed
		ci = fleet.CancelInProgress
		cp = fleet.CancelPending
	)
	for _, tc := range []struct {
		name                string
		concurrency, errors string
		rows                []fleet.InvocationState
		want                []uint32
	}{
		{"nobody has it", "4", "100%", []fleet.InvocationState{pd, pd, pd, pd, pd, pd}, nil},
		{"the first alone", "4", "100%", []fleet.InvocationState{pd, st, st, st, st, st}, []uint32{1}},
		{"the first did not begin yet", "4", "100%", []fleet.InvocationState{rl, st, st, st, st, st}, nil},
		{"it began: two more", "4", "100%", []fleet.InvocationState{ip, st, st, st, st, st}, []uint32{1, 2}},
		{"it ended: two more", "4", "100%", []fleet.InvocationState{ok, st, st, st, st, st}, []uint32{1, 2}},
		{"of the second wave one began", "4", "100%", []fleet.InvocationState{ok, ip, rl, st, st, st}, []uint32{3, 4}},
		{"the second wave began", "4", "100%", []fleet.InvocationState{ip, ip, ip, st, st, st}, []uint32{3}},
		{"the limit", "4", "100%", []fleet.InvocationState{ip, ip, ip, ip, st, st}, nil},
		{"one of them is cancelled and not over", "4", "100%", []fleet.InvocationState{ip, ip, ip, ci, st, st}, nil},
		{"one ended", "4", "100%", []fleet.InvocationState{ip, ok, ip, ip, st, st}, []uint32{4}},
		{"a cancelled one did not have it", "4", "100%", []fleet.InvocationState{ok, cp, ip, ip, ip, st}, []uint32{5}},
		{"one at a time", "1", "100%", []fleet.InvocationState{ok, ok, no, st, st, st}, []uint32{3}},
		{"one at a time, and it runs", "1", "100%", []fleet.InvocationState{ok, ok, no, ip, st, st}, nil},
		{"errors within the limit", "3", "2", []fleet.InvocationState{no, no, ok, st, st, st}, []uint32{3, 4, 5}},
		{"errors past it", "3", "1", []fleet.InvocationState{no, no, ok, st, st, st}, nil},
		{"all at once, once all is well", "100%", "0", []fleet.InvocationState{ok, ok, ok, st, st, st}, []uint32{3, 4, 5}},
		{"no limits", "100%", "100%", []fleet.InvocationState{pd, st, st, st, st, st}, nil},
	} {
		c := &fleet.Command{
			MaxConcurrency: tc.concurrency, MaxErrors: tc.errors, Targets: make([]fleet.NodeID, len(tc.rows)), Counts: make([]uint32, 15),
		}
		rows := make([]fleet.Invocation, len(tc.rows))
		for i, s := range tc.rows {
			rows[i] = fleet.Invocation{Index: uint32(i), State: s}
			if s.Holds() || s.Final() {
				rows[i].Released = 1
			}
			c.Counts[s]++
		}

		if got, _ := nextTargetsToRelease(c, indexOf(c, rows), 0, func(uint32) bool { return false }); !slices.Equal(got, tc.want) {
			t.Errorf("%s: released %v, want %v", tc.name, got, tc.want)
		}

		// Held targets are skipped without delaying the others.
		even, _ := nextTargetsToRelease(c, indexOf(c, rows), 0, func(i uint32) bool { return i%2 == 1 })
		for _, index := range even {
			if index%2 == 1 {
				t.Errorf("%s: released target %d, want it held", tc.name, index)
			}
		}
	}
}

// The first target never responds. The others wait for its start deadline and then proceed without it.
func TestFirstTargetUnresponsive(t *testing.T) {
	c := &fleet.Command{
		MaxConcurrency: "3", MaxErrors: "100%", DeliverySeconds: 60, NotAfter: 1 << 62,
		Targets: make([]fleet.NodeID, 5), Counts: make([]uint32, 15),
	}
	c.Counts[fleet.Released], c.Counts[fleet.Staged] = 1, 4
	rows := []fleet.Invocation{{State: fleet.Released, Released: 5}}
	for i := range uint32(4) {
		rows = append(rows, fleet.Invocation{Index: i + 1, State: fleet.Staged})
	}

	late := 5 + int64(time.Minute) + int64(Skew)
	nobody := func(uint32) bool { return false }
	if got, _ := nextTargetsToRelease(c, indexOf(c, rows), late, nobody); got != nil {
		t.Errorf("at the deadline: released %v, want none", got)
	}
	if got, _ := nextTargetsToRelease(c, indexOf(c, rows), late+1, nobody); !slices.Equal(got, []uint32{1, 2}) {
		t.Errorf("after the deadline: released %v, want [1 2]", got)
	}
}

// How long the leader waits for a host depends on how far the host got, and on whether the command is
// rate-controlled (staged). Times are in seconds.
func TestGiveUpAt(t *testing.T) {
	at := func(s int64) int64 { return s * int64(time.Second) }
	seen := time.Unix(5000, 0)
	staged := &fleet.Command{
		Created: at(1000), DeliverySeconds: 60, NotAfter: at(4000), Expires: at(4300),
		MaxConcurrency: "1", MaxErrors: "100%", Targets: make([]fleet.NodeID, 3),
	}
	once := &fleet.Command{
		Created: at(1000), DeliverySeconds: 60, NotAfter: at(1060), Expires: at(1360),
		MaxConcurrency: "100%", MaxErrors: "100%", Targets: make([]fleet.NodeID, 3),
	}

	for _, tc := range []struct {
		name string
		c    *fleet.Command
		row  fleet.Invocation
		took bool // the host has answered that it has the command
		want int64
	}{
		{"not reached", once, fleet.Invocation{State: fleet.Pending}, false, 1060},
		{"it said that it has it", once, fleet.Invocation{State: fleet.Pending}, true, 1360},
		{"in progress", once, fleet.Invocation{State: fleet.InProgress}, false, 1360},
		{"cancelled, not reached", once, fleet.Invocation{State: fleet.CancelPending}, false, 1060},
		{"cancelled", once, fleet.Invocation{State: fleet.CancelInProgress}, false, 1360},
		{"staged: not reached", staged, fleet.Invocation{State: fleet.Pending}, false, 1060},
		{"staged: it said that it has it", staged, fleet.Invocation{State: fleet.Pending}, true, 4000},
		{"staged", staged, fleet.Invocation{State: fleet.Staged}, false, 4000},
		{"released", staged, fleet.Invocation{State: fleet.Released, Released: at(2000)}, false, 2360},
		{"released at the end", staged, fleet.Invocation{State: fleet.Released, Released: at(3990)}, false, 4300},
		{"staged: in progress", staged, fleet.Invocation{State: fleet.InProgress, Released: at(2000)}, false, 2360},
		{"staged: cancelled in progress", staged, fleet.Invocation{State: fleet.CancelInProgress, Released: at(2000)}, false, 2360},
		{"staged: cancelled", staged, fleet.Invocation{State: fleet.CancelPending}, false, 5000},
	} {
		if got := giveUpAt(tc.c, &tc.row, tc.took, seen); got != at(tc.want) {
			t.Errorf("%s: gives up at %d, want %d", tc.name, got/at(1), tc.want)
		}
	}
}

// model simulates the hosts of one command and checks invariants.
type model struct {
	t       testing.TB
	w       *world
	c       *fleet.Command
	limit   int                          // MaxConcurrency
	mayFail int                          // MaxErrors
	takes   func() time.Duration         // run time, at most ExecutionSeconds
	ending  func() fleet.InvocationState // final state of a run

	mu      sync.Mutex // guards what follows
	seed    uint64
	rand    *rand.Rand
	hosts   []*modelHost // by target index
	stopped int64        // when the error limit was first seen exceeded, or 0
	running int
	peak    int // the most that ran at once
	begun   int
}

// modelHost is one host's journal and in-memory state.
type modelHost struct {
	node     int
	has      bool // the command is in its journal
	begun    bool
	runs     int
	running  bool
	ends     time.Time
	result   fleet.InvocationState // 0: none
	reported bool
	offline  bool  // unreachable
	turn     int64 // the start deadline of a release that it has not acted on, or 0

	// releasedBeforeStop is set if the release was sent before too many targets failed, or by a
	// leader that could not know. The host may then start late.
	releasedBeforeStop bool
}

// newModel returns hosts that run for up to 100 s, and of which a quarter fail.
func newModel(t testing.TB, w *world, c *fleet.Command, seed uint64) *model {
	m := &model{t: t, w: w, c: c, seed: seed, rand: rand.New(rand.NewPCG(seed, 44))}
	m.limit, m.mayFail = c.Limits()
	m.takes = func() time.Duration { return time.Duration(m.rand.IntN(100_000)) * time.Millisecond }
	m.ending = func() fleet.InvocationState {
		return []fleet.InvocationState{fleet.Failed, fleet.ExecutionTimedOut, fleet.Success}[min(2, m.rand.IntN(8))]
	}
	for _, id := range c.Targets {
		m.hosts = append(m.hosts, &modelHost{node: w.hosts[id]})
	}
	return m
}

// row returns the committed row of target i.
func (m *model) row(i int) *fleet.Invocation { return m.w.store().Invocation(m.c.ID, uint32(i)) }

// wantRow checks the committed state of target i.
func (m *model) wantRow(i int, want fleet.InvocationState) {
	m.t.Helper()
	if got := m.row(i).State; got != want {
		m.t.Errorf("target %d is %s, want %s", i, got, want)
	}
}

// wantBegan checks how many hosts have started the command.
func (m *model) wantBegan(want int) {
	m.t.Helper()
	if got := m.began(); got != want {
		m.t.Errorf("%d hosts have started, want %d", got, want)
	}
}

// begin starts the command on a host and checks the invariants at that moment.
func (m *model) begin(i int) {
	h := m.hosts[i]
	h.begun, h.running = true, true
	h.runs++
	h.ends = time.Now().Add(m.takes())
	m.running++
	m.begun++
	m.peak = max(m.peak, m.running)

	if c := m.w.store().Command(m.c.ID); m.stopped != 0 && time.Now().UnixNano() > m.stopped && !h.releasedBeforeStop {
		late := time.Duration(time.Now().UnixNano() - m.stopped)
		m.t.Errorf("seed %d: host %d begins %s after too many errors: %v", m.seed, i, late, c.Counts)
	}
	if m.running > m.limit {
		m.t.Errorf("seed %d: %d hosts run, the limit is %d", m.seed, m.running, m.limit)
	}
	if row := m.row(i); row.Released == 0 {
		m.t.Errorf("seed %d: host %d runs and was never released: %+v", m.seed, i, row)
	}
	if row := m.row(i); m.stopped != 0 && row.Released > m.stopped {
		m.t.Errorf("seed %d: host %d was released %s after too many errors", m.seed, i, time.Duration(row.Released-m.stopped))
	}
	if h.runs > 1 {
		m.t.Errorf("seed %d: host %d ran %d times, want once", m.seed, i, h.runs)
	}
}

// advance finishes the runs whose time is up.
func (m *model) advance() {
	if m.stopped == 0 && m.w.store().Command(m.c.ID).Stopped() {
		m.stopped = time.Now().UnixNano()
	}

	for _, h := range m.hosts {
		if !h.running || time.Now().Before(h.ends) {
			continue
		}
		h.running = false
		m.running--
		h.result = m.ending()
	}
}

// began returns how many hosts started the command.
func (m *model) began() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.begun
}

// crash clears a host's in-memory state and interrupts its run.
func (m *model) crash(i int) {
	h := m.hosts[i]
	h.turn = 0
	if h.running {
		h.running = false
		m.running--
		h.result = fleet.Interrupted
	}
}

// check compares the final rows with what the hosts did.
func (m *model) check() {
	m.t.Helper()
	c := m.w.store().Command(m.c.ID)
	if c.Open() {
		m.t.Fatalf("seed %d: it never ends: %v", m.seed, m.w.states(c))
	}

	errs := 0
	for i, h := range m.hosts {
		row := m.row(i)
		if row.State.IsError() {
			errs++
		}

		if !row.State.Final() {
			m.t.Errorf("seed %d: host %d is %s, want a final state", m.seed, i, row.State)
		}
		neverRan := row.State == fleet.Terminated || row.State == fleet.Undeliverable
		if h.runs > 0 && neverRan {
			m.t.Errorf("seed %d: host %d is %s, but it ran %d times", m.seed, i, row.State, h.runs)
		}
		givenUp := row.State == fleet.DeliveryTimedOut || row.State == fleet.Terminated
		if h.reported && !givenUp && row.State != h.result {
			m.t.Errorf("seed %d: host %d is %s, want its reported state %s", m.seed, i, row.State, h.result)
		}
	}

	// The hosts that were running at the limit can all fail too.
	if over := errs - m.mayFail; over > m.limit {
		m.t.Errorf("seed %d: %d errors with a limit of %d and %d at once", m.seed, errs, m.mayFail, m.limit)
	}
	if c.Count(fleet.Terminated) > 0 && !c.Stopped() {
		m.t.Errorf("seed %d: got the states %v, want none terminated within the error limit", m.seed, m.w.states(c))
	}
}

// TestPaceAgainstModel runs nextTargetsToRelease on possibly stale state, with zero, one or two leaders.
// Messages are lost, delayed, duplicated and reordered, and hosts go offline, crash and
// return. At most MaxConcurrency hosts may run at once, none twice or without a release, and
// every row must end.
func TestPaceAgainstModel(t *testing.T) {
	testcheck.Long(t)
	runs := uint64(300)
	if os.Getenv("FLEET_SCALE") != "" {
		runs = 5000
	}

	// The runs share fleets of 3 to 12 hosts, which are costly to create.
	const perWorld = 100
	began, stopped, full := 0, 0, 0
	for first := uint64(0); first < runs; first += perWorld {
		simulate(t, fmt.Sprint(first), 3+int(first/perWorld)%10, func(t *testing.T, w *world) {
			for seed := first; seed < first+perWorld; seed++ {
				m := paceOnce(t, w, seed)
				began += m.begun
				if w.store().Command(m.c.ID).Stopped() {
					stopped++
				}
				if m.peak == m.limit {
					full++
				}
				if t.Failed() {
					return
				}
			}
		})
	}

	// The invariants prove little unless the runs reach the limits.
	if stopped < int(runs)/10 || full < int(runs)/4 || began < int(runs) {
		t.Errorf("insufficient coverage: of %d runs, %d stopped and %d used all slots; %d hosts started", runs, stopped, full, began)
	}
}

// A pacing is one run of TestPaceAgainstModel. It stands for the leaders and the network, and each of
// its methods is an event that can happen next.
type pacing struct {
	*model
	dice     *rand.Rand
	leader   *deliveryLoop   // what the leaders remember besides the log
	inFlight []pacingMessage // from leaders to hosts
}

type pacingMessage struct {
	to    int
	order *ticket.Release // nil for the delivery itself
	stop  bool            // cancels a released target
}

// paceOnce runs one command with random limits through random events, and checks the invariants.
func paceOnce(t *testing.T, w *world, seed uint64) *model {
	r := rand.New(rand.NewPCG(seed, 3))
	n := len(w.hosts)
	limit, mayFail := 1+r.IntN(n-1), r.IntN(n)
	c := w.paced(int(seed)+1, fmt.Sprint(limit), fmt.Sprint(mayFail))
	m := newModel(t, w, c, seed)
	p := &pacing{model: m, dice: r, leader: &deliveryLoop{hosts: map[uint32]*host{}}}

	old := w.store().Snapshot()
	for w.store().Command(c.ID).Open() {
		time.Sleep(time.Duration(r.IntN(400)) * time.Millisecond)
		m.advance()

		store := w.store()
		if r.IntN(8) == 0 {
			old = w.store().Snapshot() // the stale state of a partitioned leader
		}
		if r.IntN(4) == 0 {
			store = old
		}

		i := r.IntN(n)
		switch r.IntN(12) {
		case 0, 1, 2:
			p.releaseTargets(store)
		case 3, 4, 5:
			p.sendOrders(store)
		case 6, 7, 8:
			p.carryMessages(store.Command(c.ID))
		case 9:
			p.freeWorker(i)
		case 10:
			p.report(i)
		case 11:
			p.disturb(i)
		}

		if held := w.store().Command(c.ID).Held(); held > limit {
			t.Fatalf("seed %d: %d of %d slots are in use", seed, held, limit)
		}
		// A host whose row expired must have stopped by then.
		for k, h := range m.hosts {
			if h.running && m.row(k).State.Final() {
				t.Fatalf("seed %d: host %d runs, and its row is %s", seed, k, m.row(k).State)
			}
		}
	}

	time.Sleep(time.Hour) // let the remaining runs finish
	m.advance()
	m.check()
	return m
}

// commit appends an entry. The state machine may reject it, because a leader's view can be stale.
func (p *pacing) commit(body entry.Body) {
	_, err := p.w.commit(p.t.Context(), body)
	testcheck.NoError(p.t, err)
}

func (p *pacing) commitState(i int, s fleet.InvocationState) {
	rows := []fleet.Invocation{{Index: uint32(i), State: s, Code: -1}}
	p.commit(&entry.Results{Stamp: time.Now().UnixNano(), Command: p.c.ID, Attempt: 1, Rows: rows})
}

// releaseTargets lets a leader that sees store release the next targets.
func (p *pacing) releaseTargets(store *state.Store) {
	c := store.Command(p.c.ID)
	p.leader.rows.update(store.View, c)

	held := func(uint32) bool { return p.dice.IntN(10) == 0 }
	if next, _ := nextTargetsToRelease(c, &p.leader.rows, time.Now().UnixNano(), held); len(next) > 0 {
		p.commit(&entry.Release{Stamp: time.Now().UnixNano(), Command: c.ID, Attempt: 1, Indexes: next})
	}
}

// sendOrders lets a leader that sees store send each host its order.
func (p *pacing) sendOrders(store *state.Store) {
	c := store.Command(p.c.ID)
	for _, inv := range store.Invocations(c.ID) {
		what, wanted := p.leader.order(c, &inv)
		switch {
		case wanted && what == orderDeliver:
			p.inFlight = append(p.inFlight, pacingMessage{to: int(inv.Index)})
		case wanted && what == orderRelease:
			if c.Stopped() {
				p.t.Fatalf("seed %d: target %d is to begin after too many errors", p.seed, inv.Index)
			}
			release := ticket.ReleaseOf(c, ticket.Root(c.Targets), fleetID, 0, inv.Released, []uint32{inv.Index})
			p.inFlight = append(p.inFlight, pacingMessage{to: int(inv.Index), order: release})
		case wanted && inv.State == fleet.Released:
			p.inFlight = append(p.inFlight, pacingMessage{to: int(inv.Index), stop: true})
		}
	}
}

// carryMessages delivers or loses up to three messages, in any order. seen is the leader's view of the command.
func (p *pacing) carryMessages(seen *fleet.Command) {
	for range min(len(p.inFlight), 3) {
		k := p.dice.IntN(len(p.inFlight))
		msg := p.inFlight[k]
		if p.dice.IntN(3) > 0 { // otherwise it is duplicated
			p.inFlight = slices.Delete(p.inFlight, k, k+1)
		}

		h := p.hosts[msg.to]
		if h.offline || p.dice.IntN(5) == 0 {
			continue
		}

		switch now := time.Now().UnixNano(); {
		case msg.stop:
			if !h.begun && h.result == 0 {
				h.result = fleet.Cancelled
			}
		case msg.order == nil:
			if p.row(msg.to).State == fleet.Released && h.has && !h.begun {
				p.leader.host(uint32(msg.to)).notStarted = seen.Stopped()
			}
			h.has = h.has || now <= p.c.NotAfter
			if h.has && !h.begun && p.dice.IntN(4) > 0 {
				p.commitState(msg.to, fleet.Staged)
			}
		case h.has && !h.begun && h.result == 0 && now > msg.order.StartBy:
			h.result = fleet.DeliveryTimedOut
		case h.has && !h.begun && h.result == 0:
			h.turn, h.releasedBeforeStop = msg.order.StartBy, true // the release was checked when it was sent
		}
	}
}

// freeWorker lets a released host start, if it is still in time. The leader may not learn of that.
func (p *pacing) freeWorker(i int) {
	h := p.hosts[i]
	if h.turn == 0 || h.begun || h.result != 0 {
		return
	}
	if time.Now().UnixNano() > h.turn {
		h.result = fleet.DeliveryTimedOut
		return
	}

	p.begin(i)
	if p.dice.IntN(3) > 0 && !h.offline {
		p.commitState(i, fleet.InProgress)
	}
}

// report lets a host send its result, once or again.
func (p *pacing) report(i int) {
	if h := p.hosts[i]; h.result != 0 && !h.offline {
		h.reported = true
		p.commitState(i, h.result)
	}
}

// disturb may crash a host, disconnect or reconnect it, cancel it, or expire the overdue rows.
func (p *pacing) disturb(i int) {
	h := p.hosts[i]
	switch p.dice.IntN(6) {
	case 0:
		if p.dice.IntN(4) == 0 {
			p.crash(i)
		}
	case 1:
		h.offline = !h.offline && p.dice.IntN(4) == 0
	case 2:
		p.commit(&entry.Expire{Stamp: time.Now().UnixNano(), Command: p.c.ID, Attempt: 1})
	case 3:
		if p.dice.IntN(20) == 0 {
			p.w.cancel(p.c, h.node)
		}
	}
}

// noLoss is the argument of serve and reports for a reliable network.
func noLoss() bool { return false }

// serve makes the model's hosts answer a real dispatcher. lose decides whether a request or an answer is lost.
func (m *model) serve(lose func() bool) {
	w := m.w
	lost := errors.New("lost on the way")
	at := func(n int) (int, *modelHost) {
		i, _ := state.TargetIndex(m.c, node(n))
		return int(i), m.hosts[i]
	}
	answer := func(h *modelHost) *rpc.DeliverResponse {
		switch {
		case h.result != 0:
			return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: m.signedResult(h)}
		case h.begun:
			return &rpc.DeliverResponse{State: rpc.DeliverAccepted}
		}
		return &rpc.DeliverResponse{State: rpc.DeliverStaged}
	}

	w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.advance()
		_, h := at(n)
		if h.offline || lose() {
			return nil, lost
		}

		if !ticket.IsStaged(req.Ticket) {
			m.t.Errorf("host %d got a ticket that lets it begin at once", n)
		}
		h.has = true
		if lose() {
			return nil, lost
		}
		return answer(h), nil
	}

	w.turn = func(n int, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.advance()
		i, h := at(n)
		if h.offline || lose() {
			return nil, lost
		}

		s, err := ticket.ParseSignedRelease(req.Release)
		if err == nil {
			err = s.Verify(w.store().Trust())
		}
		if err == nil {
			err = req.Validate()
		}
		if err != nil {
			m.t.Errorf("host %d got an invalid release: %v", n, err)
		} else if s.Command != m.c.ID || s.Root != ticket.Root(m.c.Targets) || !s.Covers(uint32(i)) || s.Released != m.row(i).Released {
			m.t.Errorf("host %d got the release %+v, want one for target %d of %s, released at %d", n, s, i, m.c.ID, m.row(i).Released)
		}

		switch {
		case !h.has:
			return &rpc.DeliverResponse{State: rpc.DeliverNotHere}, nil
		case h.begun || h.result != 0:
		case time.Now().UnixNano() > s.StartBy:
			h.result = fleet.DeliveryTimedOut
		default:
			m.begin(i)
		}
		if lose() {
			return nil, lost
		}
		return answer(h), nil
	}

	w.stop = func(n int, _ *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.advance()
		_, h := at(n)
		if h.offline || lose() {
			return nil, lost
		}

		if h.result == 0 {
			if h.running {
				h.running = false
				m.running--
			}
			if m.w.store().Command(m.c.ID).Stopped() && h.begun && m.inProgress(n) {
				m.t.Errorf("seed %d: host %d was cancelled while running", m.seed, n)
			}
			h.result = fleet.Cancelled
		}
		return answer(h), nil
	}
}

// signedResult returns a host's signed result, with no start time if it never ran.
func (m *model) signedResult(h *modelHost) []byte {
	return m.w.result(m.c, h.node, func(r *ticket.Result) {
		r.State = h.result
		if h.runs == 0 {
			r.Started = 0
		}
	})
}

// inProgress reports whether a host's start is committed and it has not been canceled.
func (m *model) inProgress(n int) bool {
	index, _ := state.TargetIndex(m.c, node(n))
	return m.row(int(index)).State == fleet.InProgress
}

// reports sends results to the current leader until all rows are final.
func (m *model) reports(ctx context.Context, leader func() *Dispatcher, lose func() bool) {
	for m.w.store().Command(m.c.ID).Open() && ctx.Err() == nil {
		time.Sleep(200 * time.Millisecond)

		m.mu.Lock()
		m.advance()
		var due []*modelHost
		for _, h := range m.hosts {
			if h.result != 0 && !h.reported && !h.offline && !lose() {
				due = append(due, h)
			}
		}
		m.mu.Unlock()

		for _, h := range due {
			d := leader()
			if d == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			_, err := d.Report(ctx, node(h.node), m.signedResult(h), nil)
			cancel()
			m.mu.Lock()
			h.reported = h.reported || err == nil
			m.mu.Unlock()
		}
	}
}

// leadAndReport starts a leader, to which the hosts report reliably.
func (m *model) leadAndReport() {
	d, _ := m.w.lead()
	go m.reports(m.t.Context(), func() *Dispatcher { return d }, noLoss)
}

// TestRollout checks that a rate-controlled command runs to completion in waves.
func TestRollout(t *testing.T) {
	simulate(t, "", 8, func(t *testing.T, w *world) {
		c := w.paced(1, "4", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.serve(noLoss)

		m.leadAndReport()
		w.until("it ends", w.ended(c))

		m.check()
		m.wantBegan(8)
		w.wantCount(c, fleet.Success, 8)

		var waves []int
		for _, p := range w.proposals(entry.KindRelease) {
			waves = append(waves, len(p.body.(*entry.Release).Indexes))
		}
		if !slices.Equal(waves[:2], []int{1, 2}) {
			t.Errorf("got waves of %v, want 1 host and then 2", waves)
		}
		for n := range 8 {
			wantTimes(t, "deliveries", w.delivered(n), seconds(0))
		}
	})
}

// steady makes every host take one second and end in state s.
func (m *model) steady(s fleet.InvocationState) {
	m.takes = func() time.Duration { return time.Second }
	m.ending = func() fleet.InvocationState { return s }
}

// Once the error limit is exceeded nothing starts, and waiting hosts are canceled.
func TestRolloutStops(t *testing.T) {
	simulate(t, "", 6, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "1")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Failed)
		m.serve(noLoss)

		m.leadAndReport()
		w.until("it ends", w.ended(c))

		m.wantBegan(2)
		w.wantCount(c, fleet.Failed, 2)
		w.wantCount(c, fleet.Terminated, 4)

		synctest.Wait()
		time.Sleep(time.Second)
		for i, h := range m.hosts {
			if told := len(w.cancelledAt(h.node)); (told > 0) != (m.row(i).State == fleet.Terminated) || told > 1 {
				t.Errorf("host %d, %s, got %d cancels; want 1 if it is Terminated, and otherwise 0", i, m.row(i).State, told)
			}
		}

		before := len(w.entries)
		time.Sleep(time.Hour)
		if len(w.entries) != before {
			t.Errorf("got %d entries after its end, want 0", len(w.entries)-before)
		}
	})
}

// Two released hosts are unreachable when the error limit is exceeded. When they return, the
// one that had started continues and the other does not start, regardless of leader or order.
func TestReleasedWhenItStops(t *testing.T) {
	for _, another := range []bool{false, true} {
		simulate(t, fmt.Sprintf("another leader %v", another), 6, func(t *testing.T, w *world) {
			c := w.paced(1, "3", "0")
			m := newModel(t, w, c, 1)
			m.steady(fleet.Failed)
			m.takes = func() time.Duration { return 20 * time.Second }
			m.serve(noLoss)

			turn := w.turn
			w.turn = func(n int, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
				switch n {
				case m.hosts[1].node: // it reboots
					m.mu.Lock()
					m.hosts[1].offline = true
					m.mu.Unlock()
				case m.hosts[2].node: // it starts, but its response is lost
					a, err := turn(n, req)
					m.mu.Lock()
					m.hosts[2].offline = true
					m.mu.Unlock()
					if err == nil && a.State == rpc.DeliverAccepted {
						return nil, errors.New("lost on the way")
					}
				}
				return turn(n, req)
			}

			d, stop := w.lead()
			ctx, cancel := context.WithCancel(t.Context())
			defer func() {
				cancel()
				time.Sleep(time.Second)
			}()
			var leader atomic.Pointer[Dispatcher]
			leader.Store(d)
			go m.reports(ctx, leader.Load, noLoss)

			// Target 0 fails. The leader cannot tell which of the other two has started.
			w.until("it stops", func() bool { return w.store().Command(c.ID).Stopped() })
			m.wantRow(1, fleet.Released)
			m.wantRow(2, fleet.Released)
			m.wantBegan(2)

			if another {
				stop()
				d, _ = w.lead()
				leader.Store(d)
			}

			// Both return, and target 2 is still running.
			m.mu.Lock()
			m.hosts[2].ends = time.Now().Add(time.Minute)
			m.hosts[1].offline, m.hosts[2].offline = false, false
			m.mu.Unlock()
			w.until("it ends", w.ended(c))

			m.wantRow(1, fleet.Terminated)
			m.wantRow(2, fleet.Failed)
			m.wantBegan(2)
			if told := w.cancelledAt(m.hosts[2].node); len(told) != 0 {
				t.Errorf("a running host was cancelled at %v", told)
			}
			m.check()
		})
	}
}

// A host whose acceptance did not arrive in time is sent a cancel, so that it does not hold
// the command for weeks.
func TestLateAcceptanceIsCancelled(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.takes = func() time.Duration { return 90 * time.Second } // so that the command lasts
		m.serve(noLoss)

		// Target 1 gets the command, but its answers are lost.
		host := w.host
		w.host = func(n int, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			a, err := host(n, req)
			if n == m.hosts[1].node {
				return nil, errors.New("lost on the way")
			}
			return a, err
		}

		m.leadAndReport()
		w.until("it ends", w.ended(c))

		m.wantRow(1, fleet.DeliveryTimedOut)
		if got := m.hosts[1].result; got != fleet.Cancelled {
			t.Errorf("the host's own result is %s, want Cancelled", got)
		}
		if told := w.cancelledAt(m.hosts[1].node); len(told) != 1 {
			t.Errorf("the host was cancelled at %v, want once", told)
		}
		time.Sleep(time.Hour)
	})
}

// A host accepted the command, but that was not committed before the delivery deadline. It is
// asked again.
func TestAcceptanceCommittedLate(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.serve(noLoss)
		w.propose = func(body entry.Body) error {
			if body.Kind() == entry.KindResults && time.Now().UnixNano() <= c.ReachBy()+int64(time.Second) {
				return errors.New("no quorum")
			}
			return nil
		}

		m.leadAndReport()
		w.until("it ends", w.ended(c))

		w.wantCount(c, fleet.Success, 2)
		time.Sleep(time.Hour)
	})
}

// A released host that stops responding keeps its concurrency slot until its completion
// deadline. Then the next host starts.
func TestUnresponsiveAfterRelease(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.serve(noLoss)
		turn := w.turn
		w.turn = func(n int, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			if n == m.hosts[0].node {
				return nil, errNoHost
			}
			return turn(n, req)
		}

		m.leadAndReport()
		w.until("the first is released", func() bool { return m.row(0).State == fleet.Released })
		over := time.Unix(0, c.OverBy(m.row(0).Released)).Add(Skew)
		time.Sleep(time.Until(over) - time.Second)
		m.wantRow(0, fleet.Released)
		m.wantBegan(0)

		w.until("it ends", w.ended(c))
		m.wantRow(0, fleet.DeliveryTimedOut)
		m.wantBegan(2)
	})
}

// A released host that lost the command gets it again, and starts once.
func TestReleasedAndForgotten(t *testing.T) {
	simulate(t, "", 2, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.serve(noLoss)
		turn := w.turn
		w.turn = func(n int, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			m.mu.Lock()
			if h := m.hosts[0]; h.node == n && len(w.delivered(n)) == 1 {
				h.has = false
			}
			m.mu.Unlock()
			return turn(n, req)
		}

		m.leadAndReport()
		w.until("it ends", w.ended(c))

		w.wantCount(c, fleet.Success, 2)
		if at := w.delivered(m.hosts[0].node); len(at) != 2 {
			t.Errorf("got deliveries at %v, want two", at)
		}
	})
}

// A host for which Config.Hold is true is not released.
func TestHeldHostIsNotReleased(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.paced(1, "1", "100%")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Success)
		m.serve(noLoss)

		var held atomic.Bool
		cfg := w.config()
		cfg.Hold = func(id fleet.NodeID) bool { return held.Load() && w.hosts[id] == m.hosts[0].node }
		d := New(cfg)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- d.Lead(ctx) }()
		defer func() {
			cancel()
			<-done
		}()

		time.Sleep(5 * time.Millisecond) // all hosts have the command
		held.Store(true)
		go m.reports(t.Context(), func() *Dispatcher { return d }, noLoss)
		w.until("the others end", func() bool { return m.row(1).State.Final() && m.row(2).State.Final() })
		m.wantRow(0, fleet.Staged)

		held.Store(false)
		w.until("it ends", w.ended(c))
		w.wantCount(c, fleet.Success, 3)
	})
}

// TestDispatcherPacesAgainstModel drives real dispatchers through leader changes, message loss
// in both directions, host outages and crashes.
func TestDispatcherPacesAgainstModel(t *testing.T) {
	seeds := testcheck.Size[uint64](25, 150)
	for seed := range seeds {
		simulate(t, fmt.Sprint(seed), 2+int(seed)%9, func(t *testing.T, w *world) {
			r := rand.New(rand.NewPCG(seed, 17))
			n := len(w.hosts)
			limit := 1 + r.IntN(n)
			mayFail := r.IntN(n)
			if limit == n {
				mayFail = 0 // otherwise the command might have no rate control
			}
			c := w.paced(1, fmt.Sprint(limit), fmt.Sprint(mayFail))
			m := newModel(t, w, c, seed)
			loss := r.IntN(3) // in tenths
			lose := func() bool { return m.rand.IntN(10) < loss }
			m.serve(lose)

			var leader atomic.Pointer[Dispatcher]
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var reporting sync.WaitGroup
			reporting.Go(func() { m.reports(ctx, leader.Load, lose) })

			// Each leader sees a few crashes and outages, and an election follows it.
			for w.store().Command(c.ID).Open() {
				d, stop := w.lead()
				leader.Store(d)

				for range 1 + r.IntN(5) {
					time.Sleep(time.Duration(r.IntN(40_000)) * time.Millisecond)
					m.mu.Lock()
					i := r.IntN(n)
					switch r.IntN(5) {
					case 0:
						m.crash(i)
					case 1:
						m.hosts[i].offline = !m.hosts[i].offline
					}
					m.mu.Unlock()
				}

				leader.Store(nil)
				stop()
				time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
			}

			cancel()
			reporting.Wait()
			m.mu.Lock()
			defer m.mu.Unlock()
			time.Sleep(time.Hour)
			m.advance()
			m.check()
		})
	}
}

// A release is still on its way when too many hosts have failed. That host runs to its end.
func TestReleaseInFlightWhenItStops(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.paced(1, "2", "0")
		m := newModel(t, w, c, 1)
		m.steady(fleet.Failed)
		m.takes = func() time.Duration { return 5 * time.Second }
		m.serve(noLoss)

		// The release of target 1 arrives just after target 0 has failed.
		turn := w.turn
		w.turn = func(n int, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
			if n != m.hosts[1].node {
				return turn(n, req)
			}
			m.mu.Lock()
			m.hosts[1].releasedBeforeStop = true
			m.mu.Unlock()
			go func() {
				for !w.store().Command(c.ID).Stopped() {
					time.Sleep(10 * time.Millisecond)
				}
				time.Sleep(200 * time.Millisecond)
				_, _ = turn(n, req) // the leader has stopped waiting for the answer
			}()
			return nil, errors.New("no answer yet")
		}

		m.leadAndReport()
		w.until("it ends", w.ended(c))
		time.Sleep(time.Second)

		m.wantRow(1, fleet.Failed)
		if told := w.cancelledAt(m.hosts[1].node); len(told) != 0 {
			t.Errorf("the host was cancelled at %v, want never", told)
		}
	})
}
