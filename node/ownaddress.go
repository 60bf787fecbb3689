package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"fleet/node/agent/raftmember"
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

	at := w.addressBook.FindAddress(ctx)
	if at == "" || at == w.addressBook.Address() {
		return
	}

	// As in runAddress, a move requires two equal readings.
	if !sleep.For(ctx, addressPollInterval) {
		return
	}
	if at == w.addressBook.FindAddress(ctx) {
		w.move(at)
	}
}

// runAddress polls this host's address and publishes changes.
func (w *addressWatch) runAddress(ctx context.Context) error {
	var last string
	var retryAt time.Time // earliest time of the next commit attempt
	for {
		if w.cfg.Advertise == "" {
			at := w.addressBook.FindAddress(ctx)
			changed := at != "" && at != w.addressBook.Address()
			// Require two equal readings, to ignore the gap between DHCP leases.
			if changed && at == last {
				w.move(at)
			}
			last = at
		}

		if m := w.raftMember(); m != nil && w.Votes() {
			usable := w.credentials.RecordCurrent() && w.credentials.SignedRecord()
			if !usable {
				w.trySignRecord(m)
			}
		}

		if time.Now().After(retryAt) && w.needsCommit() {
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

// needsCommit reports whether this host's registered address or its node record is out of date.
func (w *addressWatch) needsCommit() bool {
	registered := w.fleetView.RegisteredAddress(w.self.ID())
	if registered != "" && registered != w.addressBook.Address() {
		return true
	}
	return !w.credentials.RecordCurrent()
}

// trySignRecord signs this voter's node record. It only logs a failure, because runAddress retries.
func (w *addressWatch) trySignRecord(m *raftmember.Member) {
	if err := w.credentials.SignOwnRecord(m); err != nil {
		w.log.Debug("cannot sign this host's node record", "err", err)
	}
}

// move switches to a new address.
func (w *addressWatch) move(to string) {
	was := w.addressBook.Address()
	w.addressBook.SetDetected(to)
	w.cloneGuard.NoteMachine(to)
	w.log.Info("this host's address changed", "addr", to, "was", was)

	if m := w.raftMember(); m != nil && w.Votes() {
		w.trySignRecord(m)
	}

	// TCP would take minutes to detect that the connections from the old address are dead.
	if before, err := netip.ParseAddrPort(was); err == nil {
		w.transport.Abandon(func(c *transport.Conn) bool { return transport.AddrOf(c.LocalAddr()) == before.Addr() })
	}

	w.addressBook.SeekNow()
	w.gossipRing.Inbound.Wake()
	w.beats.Kick()
}

// commitAddress asks the quorum to store this host's address in the registry.
func (w *addressWatch) commitAddress(ctx context.Context) error {
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet:   w.self.Fleet(),
		Node:    w.self.ID(),
		Address: w.addressBook.Address(),
		Epoch:   uint32(w.fleetView.FleetNow().Unix()),
	}, w.self.Key())
	if err != nil {
		return err
	}

	var failures []error
	for _, voter := range w.Voters() {
		resp, err := rpc.MethodChangeAddress.Call(ctx, w.rpc, rpc.QuorumHost(voter), &rpc.ChangeAddressRequest{Change: change})
		if err == nil {
			if !w.Votes() || !w.credentials.RecordCurrent() { // peers accept only a self-signed record from a voter
				w.credentials.SetRecord(resp.NodeRecord)
			}
			w.log.Info("address change committed", "addr", w.addressBook.Address())
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", w.fleetView.DisplayName(voter), err))
	}
	return errors.Join(failures...)
}
