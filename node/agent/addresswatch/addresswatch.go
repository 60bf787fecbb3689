// Package addresswatch detects changes of this host's address, announces them if the host is a
// voter, and asks the quorum to update the registry.
//
// The address is kept in two places: in the registry, which only the quorum can change, and in the
// host's node record, a signed statement that the host passes to its peers. An ordinary host gets
// a new record when the quorum commits its address. A voter signs its own, because there may be no
// quorum until the other voters have found it again.
package addresswatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/gossipring"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// Config lists what a Watcher needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      raftmember.Current
	Addresses   *addressbook.Book
	Credentials *hostcert.Credentials
	Clones      *cloneguard.Guard
	Gossip      *gossipring.Ring
	Transport   *transport.Transport
	RPC         *rpc.Client // uses the agent identity
	Beats       *presence.Beats
	Advertise   string // the configured address; "" if it is detected
	Logger      *slog.Logger
}

// Watcher monitors this host's own address.
type Watcher struct {
	cfg Config
}

// New returns a Watcher.
func New(cfg Config) *Watcher {
	return &Watcher{cfg: cfg}
}

const (
	addressPollInterval = 2 * time.Second
	addressRetryDelay   = 10 * time.Second // retry delay after the quorum failed to commit an address
)

// DetectMove switches to a new address if the host moved while its agent was stopped. It runs
// before the host is ready, or credentials and tokens created just then would keep the old one.
func (w *Watcher) DetectMove(ctx context.Context) {
	if w.cfg.Advertise != "" {
		return
	}

	at := w.cfg.Addresses.FindAddress(ctx)
	if at == "" || at == w.cfg.Addresses.Address() {
		return
	}

	// As in Run, a move requires two equal readings.
	if !sleep.For(ctx, addressPollInterval) {
		return
	}
	if at == w.cfg.Addresses.FindAddress(ctx) {
		w.move(at)
	}
}

// Run polls this host's address and publishes changes.
func (w *Watcher) Run(ctx context.Context) error {
	var previousReading string
	var retryAt time.Time // earliest time of the next commit attempt
	for {
		if w.cfg.Advertise == "" {
			at := w.cfg.Addresses.FindAddress(ctx)
			changed := at != "" && at != w.cfg.Addresses.Address()
			// Require two equal readings, to ignore the gap between DHCP leases.
			if changed && at == previousReading {
				w.move(at)
			}
			previousReading = at
		}

		// Peers accept a voter's announcement only if it signed the record itself. So also replace a
		// current record that the leader signed, such as the one that comes with a new certificate.
		if m := w.cfg.Member(); m != nil && w.cfg.Self.Votes() {
			usable := w.cfg.Credentials.RecordCurrent() && w.cfg.Credentials.SignedRecord()
			if !usable {
				w.trySignRecord(m)
			}
		}

		if time.Now().After(retryAt) && w.needsCommit() {
			if err := w.commitAddress(ctx); err != nil {
				w.cfg.Logger.Debug("cannot commit this host's address", "err", err)
				retryAt = time.Now().Add(addressRetryDelay)
			}
			w.cfg.Beats.Kick() // refresh the registry view, or the request would repeat until the next heartbeat
		}

		if !sleep.For(ctx, addressPollInterval) {
			return nil
		}
	}
}

// needsCommit reports whether this host's registered address or its node record is out of date.
func (w *Watcher) needsCommit() bool {
	registered := w.cfg.View.RegisteredAddress(w.cfg.Self.ID())
	if registered != "" && registered != w.cfg.Addresses.Address() {
		return true
	}
	return !w.cfg.Credentials.RecordCurrent()
}

// trySignRecord signs this voter's node record. It only logs a failure, because Run retries.
func (w *Watcher) trySignRecord(m *raftmember.Member) {
	if err := w.cfg.Credentials.SignOwnRecord(m); err != nil {
		w.cfg.Logger.Debug("cannot sign this host's node record", "err", err)
	}
}

// move switches to a new address.
func (w *Watcher) move(to string) {
	was := w.cfg.Addresses.Address()
	w.cfg.Addresses.SetDetected(to)
	w.cfg.Clones.NoteMachine(to)
	w.cfg.Logger.Info("this host's address changed", "addr", to, "was", was)

	if m := w.cfg.Member(); m != nil && w.cfg.Self.Votes() {
		w.trySignRecord(m)
	}

	// TCP would take minutes to detect that the connections from the old address are dead.
	if before, err := netip.ParseAddrPort(was); err == nil {
		w.cfg.Transport.Abandon(func(c *transport.Conn) bool { return transport.AddrOf(c.LocalAddr()) == before.Addr() })
	}

	w.cfg.Addresses.SeekNow()
	w.cfg.Gossip.Inbound.Wake()
	w.cfg.Beats.Kick()
}

// commitAddress asks the quorum to store this host's address in the registry.
func (w *Watcher) commitAddress(ctx context.Context) error {
	change, err := identity.NewAddressChange(identity.AddressChange{
		Fleet:   w.cfg.Self.Fleet(),
		Node:    w.cfg.Self.ID(),
		Address: w.cfg.Addresses.Address(),
		Epoch:   uint32(w.cfg.View.FleetNow().Unix()), // must exceed that of the previous change
	}, w.cfg.Self.Key())
	if err != nil {
		return err
	}

	var failures []error
	for _, voter := range w.cfg.Self.Voters() {
		resp, err := rpc.MethodChangeAddress.Call(ctx, w.cfg.RPC, rpc.QuorumHost(voter), &rpc.ChangeAddressRequest{Change: change})
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", w.cfg.View.DisplayName(voter), err))
			continue
		}

		// The leader signed the record in the response, so a voter prefers its own; see Run.
		keepsOwnRecord := w.cfg.Self.Votes() && w.cfg.Credentials.RecordCurrent()
		if !keepsOwnRecord {
			w.cfg.Credentials.SetRecord(resp.NodeRecord)
		}
		w.cfg.Logger.Info("address change committed", "addr", w.cfg.Addresses.Address())
		return nil
	}
	return errors.Join(failures...)
}
