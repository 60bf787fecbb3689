// Package timereset defines the statement with which the root key moves fleet time back, after
// the voters' clocks were ahead.
//
// # Stamps keep their order
//
// Each log entry has a stamp, and stamps never decrease. Permissions depend on that: the state
// compares stamps to learn which version of a role a request had, or whether an owner is older
// than their window. A reset therefore does not let new stamps overlap the stored ones. It
// restamps the state: the stamps that lie in the future move, in their order, into the
// nanoseconds after Base, and fleet time continues from there. All other code still sees one
// clock that never went back. The statement lists the original stamps, so that a snapshot's
// signed requests can still be verified against the times that they name.
//
// # A reset is part of a recovery
//
// No log entry resets the time, so no leader can propose it. A voter rewrites its state while it
// is stopped, and the fleet enters a new epoch. That voids everything that voters have signed:
// tickets, whatever a host's journal has forgotten, logins, approvals, and the order of hosts'
// association lists. The other voters start again from an empty log, so a replica that has a
// state never accepts a snapshot with other resets than its own.
//
// # Nothing comes back to life
//
// A signed expiry cannot be restamped, and could lie in the future again. For each kind:
//
//   - Leases, logins and activations end, and so do the silences that were set in the future.
//   - A temporary operator keeps the time that was left, which may be none; see List.Expiry.
//   - An operator's request is valid for ten minutes, and its nonce is stored only that long. When
//     the clocks reach those minutes again, it could be replayed. Until they have passed From, a
//     request must therefore name the reset in its nonce; see List.CheckProof.
//   - Commands from the future are deleted, because their deadlines follow from their stamps. So are
//     the window runs that were due in the future, which would otherwise be skipped. Other runs are
//     restamped, so that their schedules continue. Nothing may be running.
//   - Freezes, holds, accepted risks and the expiry of parameters are calendar dates, which stay as
//     they were written. A parameter that has expired is already deleted. An accepted risk applies
//     again until its date, so the reset names it.
//   - Audit lines are chained by their hashes, and keep their dates. Searches treat those from the
//     future as written at Base; see List.LineTime. No line from before a reset starts a runbook.
//
// raftfsm/timereset.go rewrites the state.
package timereset

import (
	"context"
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

const (
	version = 1

	// maxSize is below the limit of a snapshot's row, and has room for a million stamps.
	maxSize = 12 << 20
)

// Reset is one reset of fleet time. Times are in Unix nanoseconds.
type Reset struct {
	Version uint8    `msgpack:"v"`
	Fleet   fleet.ID `msgpack:"f"`
	Epoch   uint32   `msgpack:"e"` // of the recovery that it is part of

	From int64   `msgpack:"a"` // fleet time before the reset
	Base int64   `msgpack:"b"` // the voter's clock, rounded down to a second
	Was  []int64 `msgpack:"w"` // the stored stamps after Base, ascending; Was[i] became Base+1+i
	Line uint64  `msgpack:"l"` // the last line of the audit trail before the reset

	Signed []byte `msgpack:"-"` // the result of Sign; set by Parse
}

// To returns fleet time after the reset, which is later than every restamped row.
func (r *Reset) To() int64 { return r.Base + int64(len(r.Was)) + 1 }

// Restamp returns what a time from before the reset has become. It is at most To.
func (r *Reset) Restamp(stamp int64) int64 {
	if stamp <= r.Base {
		return stamp
	}
	i, _ := slices.BinarySearch(r.Was, stamp)
	return r.Base + 1 + int64(i)
}

// Sign returns the statement with the root key's signature.
func (r *Reset) Sign(ctx context.Context, root identity.PrivateKey) ([]byte, error) {
	statement := *r
	statement.Version = version
	payload := wire.MustMarshal(&statement)

	// Sign the digest, because ssh-agent limits the size of a message.
	digest := fleet.Sum(payload)
	signature, err := root.SignContext(ctx, identity.UseTimeReset, digest[:])
	if err != nil {
		return nil, err
	}
	return identity.EncodeSigned(payload, signature), nil
}

// Parse returns a statement, if one of the root keys signed it.
func Parse(signed []byte, roots []fleet.PublicKey) (*Reset, error) {
	r := new(Reset)
	payload, signature, err := identity.DecodeSigned(signed, maxSize, "reset of fleet time", r)
	if err != nil {
		return nil, err
	}
	if r.Version != version {
		return nil, fleet.Errorf(fleet.Invalid, "the reset of fleet time has version %d, this release supports version %d", r.Version, version)
	}

	digest := fleet.Sum(payload)
	signedIt := func(root fleet.PublicKey) bool {
		return identity.Verify(root, identity.UseTimeReset, digest[:], signature)
	}
	if !slices.ContainsFunc(roots, signedIt) {
		return nil, errors.New("the reset of fleet time is not signed by the root key")
	}

	if !r.timesInOrder() {
		return nil, errors.New("the times in the reset of fleet time are out of order")
	}
	r.Signed = signed
	return r, nil
}

func (r *Reset) timesInOrder() bool {
	last := r.Base
	for _, stamp := range r.Was {
		if stamp <= last {
			return false
		}
		last = stamp
	}
	return r.Base > 0 && r.Base%int64(time.Second) == 0 && last <= r.From && r.To() < r.From
}
