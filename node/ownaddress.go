package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// This file is about where this host is itself: it notices a new address, says so
// where that is its business, and has the quorum write it into the registry.

const (
	lookEvery   = 2 * time.Second
	decideAgain = 10 * time.Second // after the quorum did not take an address
)

// Addresses of documentation (RFC 5737, RFC 3849): a route to them is the default
// route. Nothing is sent to them.
var anywhere = []string{"192.0.2.1:9", "[2001:db8::1]:9"}

// Address is where others reach this host: as configured, else as found.
func (n *Node) Address() string { return cmp.Or(n.cfg.Advertise, *n.own.Load()) }

// enrolledAt is the address of this host when it ran last.
func (n *Node) enrolledAt() string {
	if record := n.record.Load(); record != nil {
		if r, err := identity.ParseNodeRecord(*record); err == nil {
			return r.Addr.String()
		}
	}
	if at := n.places.Of(n.info.Node); len(at) > 0 {
		return at[0]
	}
	return ""
}

// runAddress follows this host's address.
func (n *Node) runAddress(ctx context.Context) error {
	var last string
	var decide time.Time // when the quorum is asked again
	for {
		if n.cfg.Advertise == "" {
			at := n.findAddress(ctx)
			if at != "" && at != n.Address() && at == last { // not for the moment between two leases
				n.move(at)
			}
			last = at
		}
		if m := n.member.Load(); m != nil && n.Votes() && !(n.recordInOrder() && n.signedRecord()) {
			if err := m.signOwnRecord(); err != nil {
				n.log.Debug("own node record not signed", "err", err)
			}
		}
		row := n.decided(n.info.Node)
		if time.Now().After(decide) && (row != "" && row != n.Address() || !n.recordInOrder()) {
			if err := n.decideAddress(ctx); err != nil {
				n.log.Debug("address not decided", "err", err)
				decide = time.Now().Add(decideAgain)
			}
			n.beats.Kick() // the answer says what the registry has: else it is asked again until the next one
		}
		if !sleep.For(ctx, lookEvery) {
			return nil
		}
	}
}

// move takes a new address into use.
func (n *Node) move(to string) {
	was := n.Address()
	n.own.Store(&to)
	n.noteMachine(to)
	n.log.Info("this host has another address now", "addr", to, "was", was)
	if m := n.member.Load(); m != nil && n.Votes() {
		if err := m.signOwnRecord(); err != nil {
			n.log.Debug("own node record not signed", "err", err)
		}
	}
	if before, err := netip.ParseAddrPort(was); err == nil {
		n.transport.Abandon(func(c *transport.Conn) bool { return transport.AddrOf(c.LocalAddr()) == before.Addr() })
	}
	n.seekNow()
	n.inbound.wake()
	n.beats.Kick()
}

// findAddress is where others reach this host: where it listens, if that is one
// address, else by its routes; "" where there is none. It stays with the address
// that it has for as long as the machine has it, and is of the family by which the
// voters are reached.
func (n *Node) findAddress(ctx context.Context) string {
	at, err := netip.ParseAddrPort(n.transport.Addr().String())
	if err != nil {
		return ""
	}
	if !at.Addr().IsUnspecified() {
		return netip.AddrPortFrom(at.Addr().Unmap(), at.Port()).String()
	}
	var found netip.Addr
	for _, target := range n.routesTo() {
		if found, err = client.LocalAddress(ctx, target); err == nil {
			break
		}
	}
	now, err := netip.ParseAddrPort(n.Address())
	if err == nil && (!found.IsValid() || found.Is4() == now.Addr().Is4()) {
		if here, err := client.LocalAddress(ctx, now.String()); err == nil && here == now.Addr() {
			found = here
		}
	}
	if !found.IsValid() {
		return ""
	}
	return netip.AddrPortFrom(found, at.Port()).String()
}

// otherFamily is where this host answers too, for hosts that do not have the
// family of its address.
func (n *Node) otherFamily() []string {
	listens, err := netip.ParseAddrPort(n.transport.Addr().String())
	own, err2 := netip.ParseAddrPort(n.Address())
	if err != nil || err2 != nil || !listens.Addr().IsUnspecified() {
		return nil
	}
	var all []string
	for _, addr := range enrol.OwnAddresses() {
		if addr.Is4() != own.Addr().Is4() && len(all) < roster.PlacesOf/2 {
			all = append(all, netip.AddrPortFrom(addr, listens.Port()).String())
		}
	}
	return all
}

// routesTo are the addresses whose routes tell the one of this host.
func (n *Node) routesTo() []string {
	var to []string
	for _, id := range n.Voters() {
		if id == n.info.Node {
			continue
		}
		if row := n.decided(id); row != "" {
			to = append(to, row)
		} else {
			to = append(to, n.places.Of(id)...)
		}
	}
	slices.SortStableFunc(to, func(a, b string) int { return cmp.Compare(family(a), family(b)) })
	return append(to, anywhere...)
}

// family is 4 or 6, and 0 for a name.
func family(addr string) int {
	ap, err := netip.ParseAddrPort(addr)
	switch {
	case err != nil:
		return 0
	case ap.Addr().Unmap().Is4():
		return 4
	}
	return 6
}

// recordInOrder reports whether this host's node record counts and names the
// address that it answers at.
func (n *Node) recordInOrder() bool {
	record := n.record.Load()
	if record == nil {
		return false
	}
	r, err := n.verified(*record)
	return err == nil && r.Addr.String() == n.Address()
}

// verified reads a node record that counts now.
func (n *Node) verified(record []byte) (identity.NodeRecord, error) {
	return n.records.Verify(record, n.trust.Load(), n.cfg.Now())
}

// signedRecord reports whether this voter's node record is of its own issuing key.
// Only then others take it from whoever brings it; the one that comes with a new
// certificate or a decided address is of the leader's.
func (n *Node) signedRecord() bool {
	r, err := n.verified(*n.record.Load())
	return err == nil && signedItself(n.trust.Load(), &r)
}

// fleetNow is the time by the fleet's clock, as far as this host knows it: what it
// says of itself must not count for days because its own clock was ahead.
func (n *Node) fleetNow() time.Time {
	offset, _ := n.clock.Offset()
	return n.cfg.Now().Add(offset)
}

// signOwnRecord makes a voter's node record. It needs no quorum.
func (m *member) signOwnRecord() error {
	at, key := m.n.cfg.Now(), m.issuer.Load().Key
	if offset, ok := m.n.walls.Offset(); ok {
		at = at.Add(offset) // others judge it by their clocks
	}
	if !m.n.trust.Load().Issuer(key.Public(), at) {
		return fleet.Errorf(fleet.Unavailable, "the issuing key of this host is not in trust.json")
	}
	// Others keep the one with the higher epoch, and take none that is far ahead.
	if held := m.n.record.Load(); held != nil {
		if r, err := m.n.records.Verify(*held, m.n.trust.Load(), at); err == nil && int64(r.Epoch) >= at.Unix() {
			at = time.Unix(int64(r.Epoch)+1, 0)
		}
	}
	record, err := enrol.SignRecord(key, m.n.info.Node, m.n.Address(), Cell, at)
	if err != nil {
		return err
	}
	m.n.setRecord(record)
	return nil
}

// decideAddress has the quorum write this host's address into the registry.
func (n *Node) decideAddress(ctx context.Context) error {
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: n.info.Fleet, Node: n.info.Node, Address: n.Address(), Epoch: uint32(n.fleetNow().Unix()),
	}, n.key)
	if err != nil {
		return err
	}
	var failures []error
	for _, voter := range n.Voters() {
		resp, err := rpc.MethodChangeAddress.Call(ctx, n.rpc, rpc.QuorumHost(voter), &rpc.ChangeAddressRequest{Change: change})
		if err == nil {
			if !n.Votes() || !n.recordInOrder() { // of a voter others take only the one that it signed
				n.setRecord(resp.NodeRecord)
			}
			n.log.Info("address decided", "addr", n.Address())
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return errors.Join(failures...)
}

func (m *member) changeAddress(ctx context.Context, req *rpc.ChangeAddressRequest) (*rpc.ChangeAddressResponse, error) {
	row, err := m.control.ChangeAddress(ctx, req.Change)
	if err != nil {
		return nil, err
	}
	issuing, err := m.issuing()
	if err != nil {
		return nil, err
	}
	_, record, err := issuing.Certify(row, m.n.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.ChangeAddressResponse{NodeRecord: record}, nil
}
