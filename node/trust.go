package node

import (
	"bytes"
	"context"
	"sync"
	"time"

	"fleet/node/identity"
)

// This file follows trust.json, and says by it who may connect and stay connected.

// trustStore replaces trust.json, and applies the change.
type trustStore struct {
	*system
	seat *seat

	trustMu sync.Mutex    // held to replace trust, not to read it
	retrust chan struct{} // closed and replaced, under trustMu, when trust has changed
}

// setTrust follows trust.json by version. The bytes come from anyone: the root
// key's signature makes them true.
func (t *trustStore) setTrust(raw []byte) error {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()
	next, err := identity.ParseTrust(raw, t.info.Root())
	if err != nil {
		return err
	}
	held := t.trust.Load()
	if !next.Replaces(held) {
		return nil
	}
	if held.Succession == nil && next.Succession != nil && t.program.Proving.Load() {
		return nil // the previous binary may come back, and could not read it; a later heartbeat brings it again
	}
	if err := t.dir.SaveTrust(next); err != nil {
		return err
	}
	t.trust.Store(next)
	close(t.retrust)
	t.retrust = make(chan struct{})
	t.log.Info("trust changed", "trust", next.Version, "epoch", next.Epoch, "voters", len(next.Voters), "k", next.K)
	if t.member.Load() == nil {
		t.recheck() // on a host of the quorum a moment later: see runRecheck
	}
	t.seat.followTrust(held, next)
	return nil
}

// offerTrust is setTrust for a source that need not hear of a failure.
func (t *trustStore) offerTrust(raw []byte) {
	if bytes.Equal(raw, t.Trust().Raw()) {
		return
	}
	if err := t.setTrust(raw); err != nil {
		t.log.Debug("trust.json not adopted", "err", err)
	}
}

// TrustChanged is closed when a newer trust.json than now is held.
func (t *trustStore) TrustChanged() <-chan struct{} {
	t.trustMu.Lock()
	defer t.trustMu.Unlock()
	return t.retrust
}

// recheck closes the connections of whoever does not count any more, and
// forgets them in the ring.
func (t *trustStore) recheck() {
	t.transport.Recheck()
	if ring := t.ringRef.Load(); ring != nil {
		ring.Recheck()
	}
}

const (
	// recheckEvery is how often every open connection is judged anew.
	recheckEvery = 10 * time.Second

	// trustGrace is how long a host of the quorum keeps connections that a new
	// trust.json ends: over them the hosts hear of it, and those whose
	// certificate counts no more get another. No new one is let in meanwhile.
	trustGrace = 5 * time.Second
)

// runRecheck judges open connections again and again: certificates end, and
// issuing keys, and Raft's configuration changes, without anybody saying so.
func (t *trustStore) runRecheck(ctx context.Context) error {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()
	var soon <-chan time.Time // nil while trust.json has not just changed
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

// Hear takes the trust.json that came with an order, and asks for the fleet's time if
// that is not known.
func (t *trustStore) Hear(trust []byte) error {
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
