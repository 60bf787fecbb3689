package statemanager

// This file tracks whether the voters, the servers that hold the fleet's state, agree with this host's
// list of associations. Each heartbeat reply carries a digest of the list that the voter has for the host.
//
// A voter "confirms" the host's list if it reports the same one. Otherwise it "dissents", which prompts an
// update (see adopt.go). One voter could be compromised, so a list needs Trust().K confirmations. An update
// that fails or finds the voters divided starts a "dispute", which becomes a warning if it lasts.
// k.disputed is the time at which it started, and k.dispute is its latest error.

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/warning"
)

const (
	warnAfter = 2 * time.Minute // how long a dispute lasts before it is reported

	// A voter counts as unpolled if it last answered this long before the others confirmed the list.
	unpolledAfter = warnAfter / 4
)

// Digest identifies the list that this host has.
func (k *Reconciler) Digest() *fleet.Digest {
	k.mu.Lock()
	defer k.mu.Unlock()
	return new(k.digest)
}

// ObserveDigest records the list digest from a voter's heartbeat reply. digest may be nil.
func (k *Reconciler) ObserveDigest(voter fleet.NodeID, digest *fleet.Digest) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.answered[voter] = k.host.Now()
	if digest == nil {
		return
	}
	if *digest != k.digest {
		k.dissent[voter] = k.host.Now()
		delete(k.confirmed, voter)
		signal(k.fetch)
		return
	}

	_, confirmedBefore := k.confirmed[voter]
	k.confirmed[voter] = k.host.Now()
	delete(k.dissent, voter)
	k.settleDisputeLocked()

	if !confirmedBefore { // at startup, runs wait for the list to be confirmed
		signal(k.wake)
	}
}

// recordDispute keeps the result of an update for Warnings. An error starts a dispute, and nil ends it.
func (k *Reconciler) recordDispute(ctx context.Context, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.dispute = err
	if err == nil {
		k.disputed = time.Time{}
	} else if k.disputed.IsZero() && ctx.Err() == nil {
		k.disputed = k.host.Now()
		k.log.Info("failed to update the association list", "err", err)
	}
}

// settleDisputeLocked ends a dispute once no voter has reported another list for warnAfter, and
// enough voters have confirmed this one since the dispute began.
func (k *Reconciler) settleDisputeLocked() {
	maps.DeleteFunc(k.dissent, func(_ fleet.NodeID, at time.Time) bool { return k.host.Now().Sub(at) > warnAfter })
	if k.disputed.IsZero() || len(k.dissent) > 0 {
		return
	}
	if k.confirmedAtLocked().After(k.disputed) {
		k.disputed, k.dispute = time.Time{}, nil
	}
}

// confirmedAtLocked returns the latest time since which enough voters have confirmed the list, or zero.
func (k *Reconciler) confirmedAtLocked() time.Time {
	var times []time.Time
	for _, voter := range k.host.Voters() {
		times = append(times, k.confirmed[voter])
	}

	// With the newest first, the time at the threshold is the oldest confirmation that is needed.
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	if need := k.host.Trust().K; need > 0 && need <= len(times) {
		return times[need-1]
	}
	return time.Time{}
}

// Warnings reports a list that this host has been unable to update.
func (k *Reconciler) Warnings() []fleet.Warning {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.disputed.IsZero() || k.host.Now().Sub(k.disputed) < warnAfter {
		return nil
	}
	return []fleet.Warning{warning.AssociationsStale.With(k.dispute)}
}

// prioritizeUnpolledVoters makes the next update query a voter that this host sends no heartbeats
// to. It reports whether there is such a voter, and so whether an update is needed.
//
// The two voters that get heartbeats could be a compromised leader and a voter that it keeps out of
// date. Both would confirm an old list, and only a third voter can reveal that.
func (k *Reconciler) prioritizeUnpolledVoters() bool {
	k.mu.Lock()
	defer k.mu.Unlock()

	now := k.host.Now()
	confirmed := k.confirmedAtLocked()
	if k.digest == association.Unused { // the fleet does not use associations
		return false
	}
	if now.Sub(confirmed) > warnAfter { // there is no recent confirmation to cross-check
		return false
	}

	found := false
	for _, voter := range k.host.Voters() {
		if confirmed.Sub(k.answered[voter]) >= unpolledAfter {
			k.dissent[voter] = now // puts it first in rankedVoters
			found = true
		}
	}
	return found
}
