package gossip

// This file decides which hosts enter the member table. Each member announces a node record: a signed
// statement of its ID and address. Any member can replay an old record, so the table keeps the valid
// one with the latest issue time (Epoch).

import (
	"bytes"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
	"fleet/node/identity"
)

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

func addrOf(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
