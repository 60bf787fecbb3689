package hostcert

import (
	"slices"
	"time"

	"fleet/node/agent/raftmember"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
)

// This file keeps the host's node record: a statement of its ID and address, signed by a voter's
// issuing key. Gossip accepts a member only with a valid record. Most hosts receive theirs from a
// voter, but a voter can also sign its own, for example after its address has changed.

// Cell is the name of the one cell that a fleet has; gossip's label and every
// node record carry it.
const Cell = ""

// Record returns this host's signed node record, or nil if it has none yet.
func (c *Credentials) Record() []byte {
	if record := c.record.Load(); record != nil {
		return *record
	}
	return nil
}

// SetRecord installs a new node record for this host.
func (c *Credentials) SetRecord(b []byte) {
	r, err := c.Verify(b)
	if err != nil || r.Node != c.cfg.Self.ID() {
		c.cfg.Logger.Warn("rejected the new node record", "err", err)
		return
	}

	if err := c.cfg.Self.Dir().SaveNodeRecord(b); err != nil {
		c.cfg.Logger.Warn("cannot save the node record", "err", err)
	}
	c.record.Store(&b)

	if ring := c.cfg.Ring(); ring != nil {
		// Conflict means that the address changed and gossip is restarting.
		if err := ring.UpdateRecord(); err != nil && fleet.KindOf(err) != fleet.Conflict {
			c.cfg.Logger.Warn("cannot gossip the node record", "err", err)
		}
	}
}

// SignOwnRecord makes a voter's node record. It needs no quorum.
func (c *Credentials) SignOwnRecord(m *raftmember.Member) error {
	at := c.cfg.Now()
	key := m.Issuer().Key
	if offset, ok := c.cfg.WallClocks.Offset(); ok {
		at = at.Add(offset) // peers validate the record against their own clocks
	}
	if !c.cfg.Self.Trust().Issuer(key.Public(), at) {
		return fleet.Errorf(fleet.Unavailable, "the issuing key of this host is not in trust.json")
	}

	// The signing time in seconds becomes the record's epoch. Peers keep the record with the higher
	// epoch, so move past the previous one, but by only a second: they reject epochs far in the future.
	if held := c.record.Load(); held != nil {
		previous, err := c.records.Verify(*held, c.cfg.Self.Trust(), at)
		if err == nil && int64(previous.Epoch) >= at.Unix() {
			at = time.Unix(int64(previous.Epoch)+1, 0)
		}
	}

	record, err := enrollment.SignRecord(key, c.cfg.Self.ID(), c.cfg.Addresses.Address(), Cell, at)
	if err != nil {
		return err
	}
	c.SetRecord(record)
	return nil
}

// EnrolledAt returns the address that this host had when it last ran.
func (c *Credentials) EnrolledAt() string {
	if record := c.record.Load(); record != nil {
		if r, err := identity.ParseNodeRecord(*record); err == nil {
			return r.Addr.String()
		}
	}
	if at := c.cfg.Addresses.Places.Of(c.cfg.Self.ID()); len(at) > 0 {
		return at[0]
	}
	return ""
}

// RecordCurrent reports whether this host's node record is valid and has its current address.
func (c *Credentials) RecordCurrent() bool {
	record := c.record.Load()
	if record == nil {
		return false
	}
	r, err := c.Verify(*record)
	return err == nil && r.Addr.String() == c.cfg.Addresses.Address()
}

// Verify parses a node record and checks that it is currently valid.
func (c *Credentials) Verify(record []byte) (identity.NodeRecord, error) {
	return c.records.Verify(record, c.cfg.Self.Trust(), c.cfg.Now())
}

// SignedRecord reports whether this voter's node record is signed by its own issuing key.
// Peers accept only such a record from an unauthenticated sender. The record that comes with a
// new certificate or a committed address is signed by the leader's key.
//
// The host must have a record: check RecordCurrent first.
func (c *Credentials) SignedRecord() bool {
	r, err := c.Verify(*c.record.Load())
	return err == nil && SignedItself(c.cfg.Self.Trust(), &r)
}

// SignedItself reports whether a voter's node record could have been signed by its own issuing key.
// A record identifies its issuer only by the first four bytes of the key's ID.
func SignedItself(trust *identity.Trust, r *identity.NodeRecord) bool {
	return slices.ContainsFunc(trust.Issuers, func(i identity.TrustIssuer) bool {
		id := i.Key.ID()
		return i.Node == r.Node && [4]byte(id[:4]) == r.Issuer
	})
}
