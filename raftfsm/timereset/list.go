package timereset

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

// List holds the resets of a fleet, oldest first. The Base of each is later than the To of the one
// before it, so a stamp belongs to at most one of them. Most fleets have none.
type List []*Reset

// Epoch returns the epoch of the last reset, or 0.
func (all List) Epoch() uint32 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].Epoch
}

// Line returns the last line of the audit trail that precedes a reset, or 0.
func (all List) Line() uint64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].Line
}

// Original returns the stamp that a stored row had when it was applied. Compare signed times with that.
func (all List) Original(stamp int64) int64 {
	for _, r := range all {
		if r.Base < stamp && stamp < r.To() {
			return r.Was[stamp-r.Base-1]
		}
	}
	return stamp
}

// Expiry returns what has become of an expiry that was set at stamp. Each later reset leaves it the
// time that it had left, so it never lasts longer than it would have without the reset.
func (all List) Expiry(stamp, until int64) int64 {
	for _, r := range all {
		if stamp < r.To() && until > r.Base {
			left := max(until-r.From, 0)
			until = r.To() + left
		}
	}
	return until
}

// LineTime returns the time by which to order an audit line, given its number and its date.
func (all List) LineTime(seq uint64, at time.Time) time.Time {
	for _, r := range all {
		if base := time.Unix(0, r.Base); seq <= r.Line && at.After(base) {
			return base
		}
	}
	return at
}

// CheckProof rejects a proof that is used at stamp, but may have been signed before an earlier reset.
func (all List) CheckProof(p *identity.Proof, stamp int64) error {
	// The root key must always be able to add an operator, also through a host that does not know of the
	// reset. Replaying that request has no effect, because a key can be registered only once.
	if p.Operation == entry.KindAppointOperator.Operation() {
		return nil
	}

	var last *Reset
	var usedUntil int64 // no request from before the resets is valid after this
	for _, r := range all {
		if r.To() <= stamp {
			last = r
			usedUntil = max(usedUntil, r.From+int64(identity.ProofLifetime))
		}
	}

	if last == nil || p.NotAfter > usedUntil || p.Nonce == identity.NonceAfterReset(p.Nonce, last.Epoch) {
		return nil
	}
	return fleet.Errorf(fleet.Expired, "the request was signed before fleet time was reset, or by a release before 0.6.0").
		WithHint("try again; earlier releases cannot make changes until %s", time.Unix(0, usedUntil).UTC().Format(time.RFC3339))
}

// Equal reports whether two lists have the same statements.
func (all List) Equal(other List) bool {
	return slices.EqualFunc(all, other, func(a, b *Reset) bool { return slices.Equal(a.Signed, b.Signed) })
}
