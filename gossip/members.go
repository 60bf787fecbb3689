package gossip

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/lib/logging"
)

// State is a member's liveness according to gossip.
type State uint8

// Member states. There is no "dead" state, because gossip cannot prove that a host is down.
const (
	notAdded State = 0 // the record was verified, but memberlist has not added the member
	Alive    State = 1 // not known to have failed
	Suspect  State = 2 // unresponsive, partitioned or left, possibly only according to another member
)

// String returns "alive" or "suspect".
func (s State) String() string {
	switch s {
	case Alive:
		return "alive"
	case Suspect:
		return "suspect"
	}
	return fmt.Sprintf("state(%d)", uint8(s))
}

// Member is one host as the ring sees it.
type Member struct {
	Node  fleet.NodeID
	Role  fleet.Role
	Cell  string
	Addr  netip.AddrPort // from the newest node record that was seen
	Epoch uint32         // when that node record was issued, in Unix seconds
	State State
	Since time.Time // when this host last saw State change
}

// members tracks each member's state and newest verified node record: a signed statement of its ID
// and address, which memberlist carries as the member's metadata. Keeping the newest record
// prevents replay of older ones.
//
// It implements memberlist's delegates, which are called with memberlist's lock held. A member is
// added in two steps. NotifyAlive verifies its record, and stores a row in the state notAdded. If
// memberlist then accepts the member, NotifyJoin marks the row Alive.
type members struct {
	cfg    Config
	counts *counters
	notify func()
	own    atomic.Pointer[[]byte] // own record, announced as metadata

	conflicts logging.Sometimes

	mu           sync.Mutex // guards the fields below
	rows         map[fleet.NodeID]*row
	stateChanges int                             // state changes since the last call to takeChangeCount
	churn        chan struct{}                   // signaled when stateChanges reaches churnThreshold
	hosts        map[netip.AddrPort]fleet.NodeID // node ID by record address; the latest wins if two share an address
}

// row is a member's entry in the table. It omits the node ID, which is the table key, and the
// cell, which is the same for all members.
type row struct {
	raw           []byte // the signed node record; shared with memberlist, and never modified
	addr          netip.AddrPort
	since         time.Time
	epoch, expiry uint32
	role          fleet.Role
	state         State
}

func newMembers(cfg Config, counts *counters, notify func()) *members {
	return &members{
		cfg:    cfg,
		counts: counts,
		notify: notify,
		churn:  make(chan struct{}, 1),
		rows:   make(map[fleet.NodeID]*row),
		hosts:  make(map[netip.AddrPort]fleet.NodeID),
	}
}

// dropLocked removes a member.
func (m *members) dropLocked(id fleet.NodeID) {
	if r := m.rows[id]; r != nil && m.hosts[r.addr] == id {
		delete(m.hosts, r.addr)
	}
	delete(m.rows, id)
}

// byAddr returns the member whose record has this address.
func (m *members) byAddr(addr netip.AddrPort) (fleet.NodeID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id, ok := m.hosts[addr]
	return id, ok
}

// takeChangeCount returns the number of state changes since the previous call.
func (m *members) takeChangeCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.stateChanges
	m.stateChanges = 0
	return n
}

func (m *members) alive(id fleet.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.rows[id]
	return r != nil && r.state == Alive
}

func (m *members) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.rows)
}

func (m *members) countAlive() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := 0
	for _, r := range m.rows {
		if r.state == Alive {
			n++
		}
	}
	return n
}

// sample returns up to k random live members other than this host, in random order.
func (m *members) sample(k int) []Seed {
	m.mu.Lock()
	defer m.mu.Unlock()

	// This is reservoir sampling, which needs only one pass. Each member takes a random position
	// among those seen so far, and only the first k positions are kept. The member that held the
	// position moves to the end while there is room, and is dropped after that.
	drawn := make([]Seed, k)
	seen := 0
	for id, r := range m.rows {
		if r.state != Alive || id == m.cfg.Self {
			continue
		}
		if i := rand.IntN(seen + 1); i < k {
			if seen < k {
				drawn[seen] = drawn[i]
			}
			drawn[i] = Seed{Node: id, Address: r.addr.String()}
		}
		seen++
	}
	return drawn[:min(k, seen)]
}

func (m *members) setOwn(raw []byte) { m.own.Store(&raw) }

// listed returns the members that memberlist has added, sorted by ID.
func (m *members) listed() []Member {
	m.mu.Lock()
	out := make([]Member, 0, len(m.rows))
	for id, r := range m.rows {
		if r.state == notAdded {
			continue
		}
		out = append(out, r.member(id, m.cfg.Cell))
	}
	m.mu.Unlock()
	sort.Slice(out, func(i, j int) bool { return out[i].Node < out[j].Node })
	return out
}

func (r *row) member(id fleet.NodeID, cell string) Member {
	return Member{
		Node: id, Role: r.role, Cell: cell, Addr: r.addr, Epoch: r.epoch,
		State: r.state, Since: r.since,
	}
}

// get returns the member with the given ID, if memberlist has added it.
func (m *members) get(id fleet.NodeID) (Member, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.rows[id]; r != nil && r.state != notAdded {
		return r.member(id, m.cfg.Cell), true
	}
	return Member{}, false
}

// setState changes a member's state. Many changes in a short time suggest a partition, so it wakes
// the rejoin loop through m.churn, once, when their count reaches the threshold.
func (m *members) setState(n *memberlist.Node, s State) {
	m.mu.Lock()
	r := m.rows[fleet.NodeID(n.Name)]
	changed := r != nil && r.state != s
	if changed {
		r.state = s
		r.since = time.Now()
		m.stateChanges++
		if m.stateChanges == churnThreshold(len(m.rows)) {
			select {
			case m.churn <- struct{}{}:
			default: // already signaled
			}
		}
	}
	m.mu.Unlock()

	if changed {
		m.notify()
	}
}

// NotifyJoin marks a member alive. NotifyAlive has already stored its record.
func (m *members) NotifyJoin(n *memberlist.Node) { m.setState(n, Alive) }

// NotifyLeave marks a member that failed or left as Suspect.
func (m *members) NotifyLeave(n *memberlist.Node) { m.setState(n, Suspect) }

// NotifyUpdate is called when a live member has a new record, which NotifyAlive has already
// stored. The row may be new if Recheck had dropped it.
func (m *members) NotifyUpdate(n *memberlist.Node) { m.setState(n, Alive) }

// NotifyConflict is called when a member appears at a new address while still listed at the
// old one. The new record is valid, so either the host moved or its data directory was cloned.
// A clone causes repeated conflicts, so the warning is rate limited.
func (m *members) NotifyConflict(old, moved *memberlist.Node) {
	m.counts.conflicts.Add(1)
	m.conflicts.Log(time.Now(), func(suppressed int) {
		m.cfg.Logger.Warn("gossip member has two addresses; its address changed or the host was cloned",
			"node", moved.Name, "addr", addrOf(old.Addr, old.Port), "other", addrOf(moved.Addr, moved.Port), "suppressed", suppressed)
	})
}

// NodeMeta returns this host's node record.
func (m *members) NodeMeta(int) []byte {
	if raw := m.own.Load(); raw != nil {
		return *raw
	}
	return nil
}

// NotifyMsg ignores user messages. Gossip is unreliable, so it carries only membership.
func (m *members) NotifyMsg([]byte) {}

// LocalState returns nil, because there is no user state.
func (m *members) LocalState(bool) []byte { return nil }

// MergeRemoteState is never called, because messageFilter strips user state.
func (m *members) MergeRemoteState([]byte, bool) {}
