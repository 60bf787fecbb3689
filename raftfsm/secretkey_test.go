package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// secretKey returns key n, encrypted to the given number of voters and signed by those listed
// in signed.
func (w *world) secretKey(n uint32, voters int, signed ...int) *entry.SecretKey {
	return &entry.SecretKey{Stamp: w.now, Key: secretKeyOf(n, voters, signed...).Encode()}
}

func secretKeyOf(n uint32, voters int, signed ...int) *identity.SignedSecretKey {
	k := identity.SecretKey{Fleet: fleetID, N: n, Public: "age1secret", Ring: []byte("sealed")}
	for i := range voters {
		k.Voters = append(k.Voters, key('Q', i).Public())
	}
	s := identity.SignSecretKey(k, key('Q', signed[0]))
	for _, by := range signed[1:] {
		s.Sign(key('Q', by))
	}
	return s
}

// Secret keys are numbered consecutively, signed by a majority of the voters and encrypted to all of
// them. When a voter is removed, the keys that it could read count as exposed.
func TestSecretKey(t *testing.T) {
	w := newWorld(t)
	w.refused(w.secretKey(2, 1, 0), fleet.Conflict) // the next key is 1
	w.must(w.secretKey(1, 1, 0))
	w.refused(w.secretKey(1, 1, 0), fleet.Conflict)

	// The fleet grows to three voters.
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 2, 0, 3)})
	w.refused(w.secretKey(2, 1, 0), fleet.Unauthenticated)
	w.refused(w.secretKey(2, 3, 0), fleet.Unauthenticated)    // one signature of three is not enough
	w.refused(w.secretKey(2, 3, 1, 1), fleet.Unauthenticated) // a duplicate signature counts once
	w.refused(w.secretKey(2, 3, 1, 4), fleet.Unauthenticated) // host 4 is not a voter
	w.refused(w.secretKey(2, 2, 0, 1), fleet.Conflict)        // not encrypted to the third voter
	if k := w.must(w.secretKey(2, 3, 0, 1)).(*state.SecretKey); k.Exposed != 0 {
		t.Errorf("after adding voters, %d keys are exposed, want 0", k.Exposed)
	}
	w.must(w.secretKey(3, 3, 2, 1))

	// It shrinks to one again. The other two knew the keys up to 3.
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 3, 0, 1)})
	w.must(w.secretKey(4, 1, 0))
	w.must(w.secretKey(5, 1, 0))
	if k := w.fsm.Store().SecretKey(); k.N != 5 || k.Exposed != 3 {
		t.Errorf("after two voters were taken out: key %d, up to %d exposed; want 5 and 3", k.N, k.Exposed)
	}

	// In a restored fleet, the Trust entry carries a secret key signed by the root key.
	restored := secretKeyOf(6, 3, 9)
	restored.Signatures = nil
	restored.Sign(rootKey)
	w.must(&entry.Trust{Stamp: w.now, Trust: trustJSON(t, rootKey, 4, 1, 3), Secrets: restored.Encode()})
	if k := w.fsm.Store().SecretKey(); k.N != 6 {
		t.Errorf("with the voters of another epoch: key %d; want 6", k.N)
	}

	// An older snapshot cannot take the newest key away.
	other := mustRoundTrip(t, w.fsm)
	w.must(w.secretKey(7, 3, 0, 1))
	testcheck.Error(t, restoreInto(w.fsm, snapshotOf(t, other)), fleet.Corrupt, "")
}
