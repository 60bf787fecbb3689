package raftfsm

// Clients encrypt secrets to the fleet's secret key. Its generations are numbered from 1 (N). Each
// contains its own private key and all earlier ones, encrypted to every voter and to the root key.
// The state machine cannot decrypt that, so it relies on the signatures of those that can.
//
// A root key is identified by the number of root key changes before it: Succession.Changes.

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applySecretKey installs the next key for encrypting secrets.
func applySecretKey(s *step, e *entry.SecretKey) (any, error) {
	s.setTime(e.Stamp)
	if e.Root != s.Trust().Succession.Changes() {
		return nil, fleet.Errorf(fleet.Conflict, "the secret key is not encrypted to the current root key")
	}
	return s.installSecretKey(e.Key)
}

// installSecretKey stores a key after checking that it is next in sequence, is encrypted to
// the current voters, and is signed by the required number of them or by the root key.
func (s *step) installSecretKey(signed []byte) (*state.SecretKey, error) {
	k, err := identity.ParseSecretKey(signed)
	if err != nil {
		return nil, err
	}
	if err := k.Verify(s.Trust(), s.RootKey()); err != nil {
		return nil, err
	}
	if !k.For(s.Trust()) {
		return nil, fleet.Errorf(fleet.Conflict, "secret key %d is not for the voters of trust.json version %d", k.N, s.Trust().Version)
	}

	next := &state.SecretKey{Signed: signed, N: k.N, Made: s.stamp, Root: s.Trust().Succession.Changes()}
	last := uint32(0)
	if old := s.SecretKey(); old != nil {
		last = old.N
		next.Exposed = old.Exposed
		before, err := identity.ParseSecretKey(old.Signed)
		if err != nil {
			return nil, err
		}

		// A former voter or root key can still decrypt every key up to the previous one.
		voterLeft := slices.ContainsFunc(before.Voters, func(v fleet.PublicKey) bool { return !slices.Contains(k.Voters, v) })
		if old.Root != next.Root || voterLeft {
			next.Exposed = old.N
		}
	}

	if k.N != last+1 {
		return nil, fleet.Errorf(fleet.Conflict, "secret key %d cannot follow %d", k.N, last)
	}
	s.PutSecretKey(next)
	return next, nil
}

// loadSecretKey does not verify the key's signatures, because the signers may no longer be
// voters. Clients request current signatures before encrypting to it, and checkSecretKey
// prevents rollback.
func (r *restorer) loadSecretKey(row *state.SecretKey) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.SecretKey() != nil {
		return errDuplicateRow
	}

	k, err := identity.ParseSecretKey(row.Signed)
	if err != nil {
		return err
	}

	matchesKey := k.N == row.N && k.Fleet == r.step.fleet
	onlyEarlierExposed := row.Exposed < row.N
	fromFuture := row.Made > r.step.LastStamp()
	if !matchesKey || !onlyEarlierExposed || fromFuture {
		return errors.New("the secret key is malformed")
	}
	r.step.PutSecretKey(row)
	return nil
}

// checkSecretKey rejects a snapshot that rolls back or replaces the secret key.
func (r *restorer) checkSecretKey() error {
	known := r.old.SecretKey()
	if known == nil {
		return nil
	}

	k := r.step.SecretKey()
	rolledBack := k == nil || k.N < known.N
	replaced := k != nil && k.N == known.N && !bytes.Equal(k.Signed, known.Signed)
	if rolledBack || replaced {
		return fmt.Errorf("secret key %d would be lost or replaced by an older or different key", known.N)
	}
	return nil
}
