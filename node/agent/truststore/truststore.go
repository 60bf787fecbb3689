// Package truststore applies updates of trust.json and closes the connections that it no longer
// permits.
package truststore

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"fleet/gossip"
	"fleet/node/agent/quorumrole"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/identity"
	"fleet/node/peer/presence"
	"fleet/node/transport"
)

// Config lists what a Store needs.
type Config struct {
	Self      *self.Host
	Member    raftmember.Current
	Role      *quorumrole.Role
	Transport *transport.Transport
	Ring      func() *gossip.Ring // returns nil while this host is not gossiping
	Beats     *presence.Beats
	Clock     *presence.Clock // fleet time
	Logger    *slog.Logger
}

// Store replaces trust.json, and applies the change.
type Store struct {
	cfg Config

	trustMu      sync.Mutex    // held to replace trust, not to read it
	trustUpdated chan struct{} // closed and replaced, under trustMu, when trust has changed

	laterRoot atomic.Pointer[identity.Trust] // a rejected trust.json with a later root key, or nil
}

// New returns a Store.
func New(cfg Config) *Store {
	return &Store{cfg: cfg, trustUpdated: make(chan struct{})}
}

// Adopt adopts raw if it is a newer trust.json. The input is untrusted; the root key's
// signature authenticates it.
func (t *Store) Adopt(raw []byte) error {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()

	next, err := identity.ParseTrust(raw, t.cfg.Self.Info().Root())
	if err != nil {
		return err
	}

	held := t.cfg.Self.Trust()
	if !next.Replaces(held) {
		if hasLaterRoot(held, next) {
			t.laterRoot.Store(next)
		}
		return nil
	}
	firstRootChange := held.Succession == nil && next.Succession != nil
	if firstRootChange && t.cfg.Self.UpgradeUnconfirmed() {
		return nil // after a rollback the previous binary could not read it; a later heartbeat delivers it again
	}

	if err := t.cfg.Self.Dir().SaveTrust(next); err != nil {
		return err
	}
	t.cfg.Self.SetTrust(next)
	close(t.trustUpdated)
	t.trustUpdated = make(chan struct{})
	t.cfg.Logger.Info("trust changed", "trust", next.Version, "epoch", next.Epoch, "voters", len(next.Voters), "k", next.K)

	if t.cfg.Member() == nil {
		t.Recheck() // quorum members do this after a delay; see Run
	}
	t.cfg.Role.FollowTrust(held, next)
	return nil
}

// Offer is like Adopt, but only logs a failure.
func (t *Store) Offer(raw []byte) {
	if bytes.Equal(raw, t.cfg.Self.Trust().Raw()) {
		return
	}
	if err := t.Adopt(raw); err != nil {
		t.cfg.Logger.Debug("trust.json not adopted", "err", err)
	}
}

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (t *Store) TrustChanged() <-chan struct{} {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()
	return t.trustUpdated
}

// Recheck closes the connections of peers that are no longer trusted, and drops those peers
// from gossip.
func (t *Store) Recheck() {
	t.cfg.Transport.Recheck()
	t.recheckGossip()
}

func (t *Store) recheckGossip() {
	if ring := t.cfg.Ring(); ring != nil {
		ring.Recheck()
	}
}

const (
	// recheckEvery is how often all open connections are reauthorized.
	recheckEvery = 10 * time.Second

	// Grace is how long a quorum member keeps connections that a new trust.json invalidates,
	// so that hosts can receive the file and renew their certificates. New connections get no
	// grace period.
	Grace = 5 * time.Second
)

// Run periodically reauthorizes open connections, because there is no notification when
// certificates or issuing keys expire or the Raft configuration changes.
func (t *Store) Run(ctx context.Context) error {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()

	var removals removalWatch
	var soon <-chan time.Time // non-nil during Grace
	for {
		changed := t.TrustChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			soon = time.After(Grace)
			ticker.Reset(recheckEvery)
		case <-soon:
			soon = nil
			t.Recheck()
		case <-ticker.C:
			t.recheckOnSchedule(&removals)
		}
	}
}

// SyncTrust adopts the trust.json that came with an order, and triggers a heartbeat if fleet
// time is unknown.
func (t *Store) SyncTrust(trust []byte) error {
	if len(trust) > 0 {
		if err := t.Adopt(trust); err != nil {
			return err
		}
	}
	if _, ok := t.cfg.Clock.FleetTime(); !ok {
		t.cfg.Beats.Kick()
	}
	return nil
}
