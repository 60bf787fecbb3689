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

// This file detects changes of this host's address, announces them if the host is a voter, and
// asks the quorum to update the registry.

// addressWatch monitors this host's own address.
type addressWatch struct {
	*system
	addressBook *addressBook
	credentials *credentials
	cloneGuard  *cloneGuard
	gossipRing  *gossipRing
}

const (
	addressPollInterval = 2 * time.Second
	addressRetryDelay   = 10 * time.Second // retry delay after the quorum failed to commit an address
)

// detectMove switches to a new address if the host moved while its agent was stopped. It runs
// before the host is ready, or credentials and tokens created just then would keep the old one.
func (w *addressWatch) detectMove(ctx context.Context) {
	if w.cfg.Advertise != "" {
		return
	}
	at := w.addressBook.findAddress(ctx)
	if at != "" && at != w.addressBook.Address() && sleep.For(ctx, addressPollInterval) && at == w.addressBook.findAddress(ctx) {
		w.move(at)
	}
}

// runAddress polls this host's address and publishes changes.
func (w *addressWatch) runAddress(ctx context.Context) error {
	var last string
	var retryAt time.Time // earliest time of the next commit attempt
	for {
		if w.cfg.Advertise == "" {
			at := w.addressBook.findAddress(ctx)
			if at != "" && at != w.addressBook.Address() && at == last { // require two equal readings, to ignore the gap between DHCP leases
				w.move(at)
			}
			last = at
		}
		if m := w.member.Load(); m != nil && w.Votes() && !(w.credentials.recordCurrent() && w.credentials.signedRecord()) {
			if err := w.credentials.signOwnRecord(m); err != nil {
				w.log.Debug("cannot sign this host's node record", "err", err)
			}
		}
		row := w.registeredAddress(w.info.Node)
		if time.Now().After(retryAt) && (row != "" && row != w.addressBook.Address() || !w.credentials.recordCurrent()) {
			if err := w.commitAddress(ctx); err != nil {
				w.log.Debug("cannot commit this host's address", "err", err)
				retryAt = time.Now().Add(addressRetryDelay)
			}
			w.beats.Kick() // refresh the registry view, or the request would repeat until the next heartbeat
		}
		if !sleep.For(ctx, addressPollInterval) {
			return nil
		}
	}
}

// move switches to a new address.
func (w *addressWatch) move(to string) {
	was := w.addressBook.Address()
	w.addressBook.own.Store(&to)
	w.cloneGuard.noteMachine(to)
	w.log.Info("this host's address changed", "addr", to, "was", was)
	if m := w.member.Load(); m != nil && w.Votes() {
		if err := w.credentials.signOwnRecord(m); err != nil {
			w.log.Debug("cannot sign this host's node record", "err", err)
		}
	}
	if before, err := netip.ParseAddrPort(was); err == nil {
		w.transport.Abandon(func(c *transport.Conn) bool { return transport.AddrOf(c.LocalAddr()) == before.Addr() })
	}
	w.addressBook.seekNow()
	w.gossipRing.inbound.wake()
	w.beats.Kick()
}

// commitAddress asks the quorum to store this host's address in the registry.
func (w *addressWatch) commitAddress(ctx context.Context) error {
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
			if !w.Votes() || !w.credentials.recordCurrent() { // peers accept only a self-signed record from a voter
				w.credentials.setRecord(resp.NodeRecord)
			}
			w.log.Info("address change committed", "addr", w.addressBook.Address())
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", w.nameOf(voter), err))
	}
	return errors.Join(failures...)
}
