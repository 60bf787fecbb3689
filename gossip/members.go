package gossip

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/identity"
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

// recheck verifies all records again and drops the members whose record is no longer valid.
func (m *members) recheck() {
	type held struct {
		id  fleet.NodeID
		raw []byte
	}
	m.mu.Lock()
	all := make([]held, 0, len(m.rows))
	for id, r := range m.rows {
		all = append(all, held{id, r.raw})
	}
	m.mu.Unlock()

	var invalid []held
	for _, h := range all {
		if !m.isValid(h.raw) {
			invalid = append(invalid, h)
		}
	}

	// The lock was released for verification, so keep a member whose record has changed since.
	m.mu.Lock()
	for _, h := range invalid {
		if r := m.rows[h.id]; r != nil && bytes.Equal(r.raw, h.raw) {
			m.dropLocked(h.id)
		}
	}
	m.mu.Unlock()

	if len(invalid) > 0 {
		m.notify()
	}
}

func (m *members) isValid(record []byte) bool {
	_, err := m.cfg.Verify(record)
	return err == nil
}

// NotifyAlive implements memberlist.AliveDelegate. It rejects a member without a valid node
// record for its name and address.
func (m *members) NotifyAlive(n *memberlist.Node) error {
	if err := m.admit(n); err != nil {
		m.counts.recordsRefused.Add(1)
		return err
	}
	return nil
}

// admit stores a member's record, if it is valid and matches the announced name and address.
func (m *members) admit(n *memberlist.Node) error {
	id, err := fleet.ParseNodeID(n.Name)
	if err != nil {
		return err
	}
	record, err := m.verifyRecordCached(id, n.Meta)
	if err != nil {
		return err
	}

	switch addr := addrOf(n.Addr, n.Port); {
	case record.Node != id:
		return fleet.Errorf(fleet.Denied, "the node record is for %s", record.Node)
	case record.Addr != addr:
		return fleet.Errorf(fleet.Denied, "the node record is for the address %s, not %s", record.Addr, addr)
	case record.Cell != m.cfg.Cell:
		return fleet.Errorf(fleet.Denied, "the node record is for the cell %q", record.Cell)
	}
	return m.store(id, n.Meta, record)
}

// verifyRecordCached returns the verified record in meta. Results are cached until the record expires or
// Recheck drops it, because memberlist checks every member on every state exchange, with its
// lock held.
func (m *members) verifyRecordCached(id fleet.NodeID, meta []byte) (identity.NodeRecord, error) {
	if record, ok := m.cachedRecord(id, meta); ok {
		return record, nil
	}
	return m.cfg.Verify(meta)
}

// cachedRecord returns a member's stored record, if it is identical to raw and has not expired.
func (m *members) cachedRecord(id fleet.NodeID, raw []byte) (identity.NodeRecord, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	r := m.rows[id]
	if r == nil || !bytes.Equal(r.raw, raw) || time.Now().Unix() > int64(r.expiry) {
		return identity.NodeRecord{}, false
	}
	return identity.NodeRecord{Role: r.role, Node: id, Addr: r.addr, Epoch: r.epoch, Expiry: r.expiry, Cell: m.cfg.Cell}, true
}

// store saves a record, unless a newer one is known or the member limit is reached.
func (m *members) store(id fleet.NodeID, raw []byte, record identity.NodeRecord) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	r := m.rows[id]
	if r == nil {
		return m.addLocked(id, raw, record)
	}

	// A newer record takes precedence only while it is valid. It may not be if, for example,
	// the issuer's clock was ahead.
	if record.Epoch < r.epoch && m.isValid(r.raw) {
		return fleet.Errorf(fleet.Conflict, "the node record is stale: a newer one is known")
	}
	if bytes.Equal(r.raw, raw) {
		return nil
	}

	if m.hosts[r.addr] == id { // another member may have taken over the old address
		delete(m.hosts, r.addr)
	}
	m.setRecordLocked(id, raw, record)
	if r.state != notAdded {
		m.notify()
	}
	return nil
}

// addLocked adds a row in the state notAdded. If the table is full, it replaces an offline member.
func (m *members) addLocked(id fleet.NodeID, raw []byte, record identity.NodeRecord) error {
	if len(m.rows) >= m.cfg.MaxMembers {
		if evicted := m.evictLocked(); !evicted {
			return fleet.Errorf(fleet.Throttled, "gossip has reached its limit of %d members", len(m.rows))
		}
	}

	m.rows[id] = &row{since: time.Now()}
	m.setRecordLocked(id, raw, record)
	return nil
}

// setRecordLocked copies a record into a member's existing row, and indexes its address.
func (m *members) setRecordLocked(id fleet.NodeID, raw []byte, record identity.NodeRecord) {
	r := m.rows[id]
	r.raw = raw
	r.addr = record.Addr
	r.role = record.Role
	r.epoch = record.Epoch
	r.expiry = record.Expiry
	m.hosts[record.Addr] = id
}

// evictLocked drops the member that has been offline the longest, and reports whether there was one.
func (m *members) evictLocked() bool {
	var oldest fleet.NodeID
	for id, r := range m.rows {
		if r.state != Alive && (oldest == "" || r.since.Before(m.rows[oldest].since)) {
			oldest = id
		}
	}
	if oldest == "" {
		return false
	}
	m.dropLocked(oldest)
	return true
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

func addrOf(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
