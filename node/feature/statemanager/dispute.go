package statemanager

// This file tracks whether the voters, the servers that hold the fleet's state, agree with this host's
// list of associations. Each heartbeat reply carries a digest of the list that the voter has for the host.
//
// A voter "confirms" the host's list if it reports the same one. Otherwise it "dissents", which prompts an
// update (see adopt.go). One voter could be compromised, so a list needs Trust().K confirmations. An update
// that fails or finds the voters divided starts a "dispute", which becomes a warning if it lasts.
// rec.disputed is the time at which it started, and rec.dispute is its latest error.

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
func (rec *Reconciler) Digest() *fleet.Digest {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return new(rec.digest)
}

// ObserveDigest records the list digest from a voter's heartbeat reply. digest may be nil.
func (rec *Reconciler) ObserveDigest(voter fleet.NodeID, digest *fleet.Digest) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	rec.answered[voter] = rec.host.Now()
	if digest == nil {
		return
	}
	if *digest != rec.digest {
		rec.dissent[voter] = rec.host.Now()
		delete(rec.confirmed, voter)
		signal(rec.fetch)
		return
	}

	_, confirmedBefore := rec.confirmed[voter]
	rec.confirmed[voter] = rec.host.Now()
	delete(rec.dissent, voter)
	rec.settleDisputeLocked()

	if !confirmedBefore { // at startup, runs wait for the list to be confirmed
		signal(rec.wake)
	}
}

// recordDispute keeps the result of an update for Warnings. An error starts a dispute, and nil ends it.
func (rec *Reconciler) recordDispute(ctx context.Context, err error) {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	rec.dispute = err
	if err == nil {
		rec.disputed = time.Time{}
	} else if rec.disputed.IsZero() && ctx.Err() == nil {
		rec.disputed = rec.host.Now()
		rec.log.Info("failed to update the association list", "err", err)
	}
}

// settleDisputeLocked ends a dispute once no voter has reported another list for warnAfter, and
// enough voters have confirmed this one since the dispute began.
func (rec *Reconciler) settleDisputeLocked() {
	maps.DeleteFunc(rec.dissent, func(_ fleet.NodeID, at time.Time) bool { return rec.host.Now().Sub(at) > warnAfter })
	if rec.disputed.IsZero() || len(rec.dissent) > 0 {
		return
	}
	if rec.confirmedAtLocked().After(rec.disputed) {
		rec.disputed, rec.dispute = time.Time{}, nil
	}
}

// confirmedAtLocked returns the latest time since which enough voters have confirmed the list, or zero.
func (rec *Reconciler) confirmedAtLocked() time.Time {
	var times []time.Time
	for _, voter := range rec.host.Voters() {
		times = append(times, rec.confirmed[voter])
	}

	// With the newest first, the time at the threshold is the oldest confirmation that is needed.
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	if need := rec.host.Trust().K; need > 0 && need <= len(times) {
		return times[need-1]
	}
	return time.Time{}
}

// Warnings reports a list that this host has been unable to update.
func (rec *Reconciler) Warnings() []fleet.Warning {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	if rec.disputed.IsZero() || rec.host.Now().Sub(rec.disputed) < warnAfter {
		return nil
	}
	return []fleet.Warning{warning.AssociationsStale.With(rec.dispute)}
}

// prioritizeUnpolledVoters makes the next update query a voter that this host sends no heartbeats
// to. It reports whether there is such a voter, and so whether an update is needed.
//
// The two voters that get heartbeats could be a compromised leader and a voter that it keeps out of
// date. Both would confirm an old list, and only a third voter can reveal that.
func (rec *Reconciler) prioritizeUnpolledVoters() bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	now := rec.host.Now()
	confirmed := rec.confirmedAtLocked()
	if rec.digest == association.Unused { // the fleet does not use associations
		return false
	}
	if now.Sub(confirmed) > warnAfter { // there is no recent confirmation to cross-check
		return false
	}

	found := false
	for _, voter := range rec.host.Voters() {
		if confirmed.Sub(rec.answered[voter]) >= unpolledAfter {
			rec.dissent[voter] = now // puts it first in rankedVoters
			found = true
		}
	}
	return found
}
