package raftfsm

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

// secretKey installs the next key for encrypting secrets.
func secretKey(s *step, e *entry.SecretKey) (any, error) {
	s.setTime(e.Stamp)
	if e.Root != s.Trust().Succession.Changes() {
		return nil, fleet.Errorf(fleet.Conflict, "the secret key is not encrypted to the current root key")
	}
	return s.installSecretKey(e.Key)
}

// installSecretKey stores a key after checking that it is next in sequence, is encrypted to
// the current voters, and is signed by k of them or the root key. Only they can verify its
// contents.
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
		last, next.Exposed = old.N, old.Exposed
		before, err := identity.ParseSecretKey(old.Signed)
		if err != nil {
			return nil, err
		}
		if old.Root != next.Root || slices.ContainsFunc(before.Voters, func(v fleet.PublicKey) bool { return !slices.Contains(k.Voters, v) }) {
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
	if k.N != row.N || k.Fleet != r.step.fleet || row.Exposed >= row.N || row.Made > r.step.LastStamp() {
		return errors.New("the secret key is malformed")
	}
	r.step.PutSecretKey(row)
	return nil
}

func (r *restorer) checkSecretKey() error {
	known, k := r.old.SecretKey(), r.step.SecretKey()
	if known != nil && (k == nil || k.N < known.N || k.N == known.N && !bytes.Equal(k.Signed, known.Signed)) {
		return fmt.Errorf("secret key %d would be lost or replaced by an older or different key", known.N)
	}
	return nil
}
