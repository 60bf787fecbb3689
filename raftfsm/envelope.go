package raftfsm

// This file reads envelopes, which releases up to 0.6.0 wrote into a backup if the client was older
// than the fleet. An envelope is a valid snapshot at the client's feature level, with three parts:
//
//   - The view: those rows of the state that the client could verify.
//   - The complete snapshot, in numbered chunks in the contents table.
//   - A secret key that cannot be opened, which marks the envelope.

import (
	"bytes"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/state"
)

const (
	// A chunk is chunkMagic, its number as u32, and a piece of the complete snapshot.
	chunkMagic = "FLEETENV"

	// envelopeRing is part of the marker, and must not be reworded.
	envelopeRing = "age-encryption.org/v1\nThis backup is intact, but this release cannot restore it. Upgrade fleet on this machine, then try again.\n"
)

// envelopeKey returns the secret key that marks an envelope.
func envelopeKey(f state.Fleet) []byte {
	key := identity.SecretKey{
		Fleet:  f.ID,
		N:      1,
		Public: "age1",
		Voters: []fleet.PublicKey{f.Root},
		Ring:   []byte(envelopeRing),
	}
	return identity.NewSecretKey(key).Encode()
}

// IsEnvelope reports whether f was restored from an envelope, and so holds only its view.
func (f *FSM) IsEnvelope() bool {
	k := f.Store().SecretKey()
	return k != nil && bytes.Equal(k.Signed, envelopeKey(f.Store().Fleet()))
}

// Unwrap returns the complete state if f is an envelope, and otherwise f.
// Its errors are those of Restore.
func (f *FSM) Unwrap() (*FSM, error) {
	if !f.IsEnvelope() {
		return f, nil
	}

	// Contents returns the chunks in digest order, so sort them by their numbered prefix. Restore
	// detects a missing chunk from the snapshot's trailer.
	contents := slices.SortedFunc(slices.Values(f.Store().Contents()), bytes.Compare)

	const numberSize = 4
	var chunks []io.Reader
	for _, content := range contents {
		if rest, ok := bytes.CutPrefix(content, []byte(chunkMagic)); ok && len(rest) > numberSize {
			chunks = append(chunks, bytes.NewReader(rest[numberSize:]))
		}
	}

	complete := New(f.fleet)
	if err := complete.Restore(io.NopCloser(io.MultiReader(chunks...))); err != nil {
		return nil, err
	}
	return complete, nil
}
