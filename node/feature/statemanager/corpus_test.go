package statemanager

import (
	"os"
	"reflect"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// The run receipts that a voter of each release since 0.4.0 stored still verify, with all of
// their values. Without them, a host that lost its disk would repeat a run that is meant once.
func TestCorpus(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	want := receipt{Format: 1, Name: "migrate", Revision: "aa", Run: fleet.AssociationRun{
		CommandId: "6d5f1bb4-0000-4000-8000-000000000001", Rollout: true, Version: 3,
		Started: 1797768000e9, Ended: 1797768060e9, Status: fleet.SyncCorrected, Reason: "changed",
	}}
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, NewReceiptStore(nil, dir).save(testHost, [][]byte{want.sign(key)}))
	}

	for _, dir := range testcheck.Corpora(t) {
		stored, err := NewReceiptStore(nil, dir).load(testHost)
		testcheck.NoError(t, err)
		if len(stored) != 1 {
			t.Fatalf("%s: got %d receipts, want 1", dir, len(stored))
		}

		got, err := parseReceipt(stored[0], key.Public())
		testcheck.NoError(t, err)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", dir, got, want)
		}
	}
}
