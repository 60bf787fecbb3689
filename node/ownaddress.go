package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// This file is about where this host is itself: it notices a new address, says so
// where that is its business, and has the quorum write it into the registry.

// addressWatch follows this host's own address.
type addressWatch struct {
	*system
	addressBook *addressBook
	credentials *credentials
	cloneGuard  *cloneGuard
	gossipRing  *gossipRing
}

const (
	lookEvery   = 2 * time.Second
	decideAgain = 10 * time.Second // after the quorum did not take an address
)

// runAddress follows this host's address.
func (w *addressWatch) runAddress(ctx context.Context) error {
	var last string
	var decide time.Time // when the quorum is asked again
	for {
		if w.cfg.Advertise == "" {
			at := w.addressBook.findAddress(ctx)
			if at != "" && at != w.addressBook.Address() && at == last { // not for the moment between two leases
				w.move(at)
			}
			last = at
		}
		if m := w.member.Load(); m != nil && w.Votes() && !(w.credentials.recordInOrder() && w.credentials.signedRecord()) {
			if err := w.credentials.signOwnRecord(m); err != nil {
				w.log.Debug("own node record not signed", "err", err)
			}
		}
		row := w.decided(w.info.Node)
		if time.Now().After(decide) && (row != "" && row != w.addressBook.Address() || !w.credentials.recordInOrder()) {
			if err := w.decideAddress(ctx); err != nil {
				w.log.Debug("address not decided", "err", err)
				decide = time.Now().Add(decideAgain)
			}
			w.beats.Kick() // the answer says what the registry has: else it is asked again until the next one
		}
		if !sleep.For(ctx, lookEvery) {
			return nil
		}
	}
}

// move takes a new address into use.
func (w *addressWatch) move(to string) {
	was := w.addressBook.Address()
	w.addressBook.own.Store(&to)
	w.cloneGuard.noteMachine(to)
	w.log.Info("this host has another address now", "addr", to, "was", was)
	if m := w.member.Load(); m != nil && w.Votes() {
		if err := w.credentials.signOwnRecord(m); err != nil {
			w.log.Debug("own node record not signed", "err", err)
		}
	}
	if before, err := netip.ParseAddrPort(was); err == nil {
		w.transport.Abandon(func(c *transport.Conn) bool { return transport.AddrOf(c.LocalAddr()) == before.Addr() })
	}
	w.addressBook.seekNow()
	w.gossipRing.inbound.wake()
	w.beats.Kick()
}

// decideAddress has the quorum write this host's address into the registry.
func (w *addressWatch) decideAddress(ctx context.Context) error {
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet: w.info.Fleet, Node: w.info.Node, Address: w.addressBook.Address(), Epoch: uint32(w.fleetNow().Unix()),
	}, w.key)
	if err != nil {
		return err
	}
	var failures []error
	for _, voter := range w.Voters() {
		resp, err := rpc.MethodChangeAddress.Call(ctx, w.rpc, rpc.QuorumHost(voter), &rpc.ChangeAddressRequest{Change: change})
		if err == nil {
			if !w.Votes() || !w.credentials.recordInOrder() { // of a voter others take only the one that it signed
				w.credentials.setRecord(resp.NodeRecord)
			}
			w.log.Info("address decided", "addr", w.addressBook.Address())
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return errors.Join(failures...)
}
