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
func (s *Store) Adopt(raw []byte) error {
	s.trustMu.Lock()
	defer s.trustMu.Unlock()

	next, err := identity.ParseTrust(raw, s.cfg.Self.Info().Root())
	if err != nil {
		return err
	}

	held := s.cfg.Self.Trust()
	if !next.Replaces(held) {
		if hasLaterRoot(held, next) {
			s.laterRoot.Store(next)
		}
		return nil
	}
	firstRootChange := held.Succession == nil && next.Succession != nil
	if firstRootChange && s.cfg.Self.UpgradeUnconfirmed() {
		return nil // after a rollback the previous binary could not read it; a later heartbeat delivers it again
	}

	if err := s.cfg.Self.Dir().SaveTrust(next); err != nil {
		return err
	}
	s.cfg.Self.SetTrust(next)
	close(s.trustUpdated)
	s.trustUpdated = make(chan struct{})
	s.cfg.Logger.Info("trust changed", "trust", next.Version, "epoch", next.Epoch, "voters", len(next.Voters), "k", next.K)

	if s.cfg.Member() == nil {
		s.Recheck() // quorum members do this after a delay; see Run
	}
	s.cfg.Role.FollowTrust(held, next)
	return nil
}

// Offer is like Adopt, but only logs a failure.
func (s *Store) Offer(raw []byte) {
	if bytes.Equal(raw, s.cfg.Self.Trust().Raw()) {
		return
	}
	if err := s.Adopt(raw); err != nil {
		s.cfg.Logger.Debug("trust.json not adopted", "err", err)
	}
}

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (s *Store) TrustChanged() <-chan struct{} {
	s.trustMu.Lock()
	defer s.trustMu.Unlock()
	return s.trustUpdated
}

// Recheck closes the connections of peers that are no longer trusted, and drops those peers
// from gossip.
func (s *Store) Recheck() {
	s.cfg.Transport.Recheck()
	s.recheckGossip()
}

func (s *Store) recheckGossip() {
	if ring := s.cfg.Ring(); ring != nil {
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
func (s *Store) Run(ctx context.Context) error {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()

	var removals removalWatch
	var soon <-chan time.Time // non-nil during Grace
	for {
		changed := s.TrustChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			soon = time.After(Grace)
			ticker.Reset(recheckEvery)
		case <-soon:
			soon = nil
			s.Recheck()
		case <-ticker.C:
			s.recheckOnSchedule(&removals)
		}
	}
}

// SyncTrust adopts the trust.json that came with an order, and triggers a heartbeat if fleet
// time is unknown.
func (s *Store) SyncTrust(trust []byte) error {
	if len(trust) > 0 {
		if err := s.Adopt(trust); err != nil {
			return err
		}
	}
	if _, ok := s.cfg.Clock.FleetTime(); !ok {
		s.cfg.Beats.Kick()
	}
	return nil
}
