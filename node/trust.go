package node

import (
	"bytes"
	"context"
	"sync"
	"time"

	"fleet/node/identity"
)

// This file applies updates of trust.json and closes the connections that it no longer permits.

// trustStore replaces trust.json, and applies the change.
type trustStore struct {
	*system
	quorumRole *quorumRole

	trustMu      sync.Mutex    // held to replace trust, not to read it
	trustUpdated chan struct{} // closed and replaced, under trustMu, when trust has changed
}

// setTrust adopts raw if it is a newer trust.json. The input is untrusted; the root key's
// signature authenticates it.
func (t *trustStore) setTrust(raw []byte) error {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()

	next, err := identity.ParseTrust(raw, t.self.Info().Root())
	if err != nil {
		return err
	}

	held := t.self.Trust()
	if !next.Replaces(held) {
		return nil
	}
	firstRootChange := held.Succession == nil && next.Succession != nil
	if firstRootChange && t.self.UpgradeUnconfirmed() {
		return nil // after a rollback the previous binary could not read it; a later heartbeat delivers it again
	}

	if err := t.self.Dir().SaveTrust(next); err != nil {
		return err
	}
	t.self.SetTrust(next)
	close(t.trustUpdated)
	t.trustUpdated = make(chan struct{})
	t.log.Info("trust changed", "trust", next.Version, "epoch", next.Epoch, "voters", len(next.Voters), "k", next.K)

	if t.raftMember() == nil {
		t.recheck() // quorum members do this after a delay; see runRecheck
	}
	t.quorumRole.followTrust(held, next)
	return nil
}

// offerTrust is like setTrust, but only logs a failure.
func (t *trustStore) offerTrust(raw []byte) {
	if bytes.Equal(raw, t.Trust().Raw()) {
		return
	}
	if err := t.setTrust(raw); err != nil {
		t.log.Debug("trust.json not adopted", "err", err)
	}
}

// TrustChanged returns a channel that is closed at the next update of trust.json.
func (t *trustStore) TrustChanged() <-chan struct{} {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()
	return t.trustUpdated
}

// recheck closes the connections of peers that are no longer trusted, and drops those peers
// from gossip.
func (t *trustStore) recheck() {
	t.transport.Recheck()
	if ring := t.ringRef.Load(); ring != nil {
		ring.Recheck()
	}
}

const (
	// recheckEvery is how often all open connections are reauthorized.
	recheckEvery = 10 * time.Second

	// trustGrace is how long a quorum member keeps connections that a new trust.json invalidates,
	// so that hosts can receive the file and renew their certificates. New connections get no
	// grace period.
	trustGrace = 5 * time.Second
)

// runRecheck periodically reauthorizes open connections, because there is no notification when
// certificates or issuing keys expire or the Raft configuration changes.
func (t *trustStore) runRecheck(ctx context.Context) error {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()

	var soon <-chan time.Time // non-nil during trustGrace
	for {
		changed := t.TrustChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			soon = time.After(trustGrace)
			ticker.Reset(recheckEvery)
		case <-soon:
			soon = nil
			t.recheck()
		case <-ticker.C:
			t.recheck()
		}
	}
}

// SyncTrust adopts the trust.json that came with an order, and triggers a heartbeat if fleet
// time is unknown.
func (t *trustStore) SyncTrust(trust []byte) error {
	if len(trust) > 0 {
		if err := t.setTrust(trust); err != nil {
			return err
		}
	}
	if _, ok := t.clock.FleetTime(); !ok {
		t.beats.Kick()
	}
	return nil
}
