package rootrecovery

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// A voter's confirmation from each release since 0.4.0 stays in effect, with the same waiting period.
func TestCorpus(t *testing.T) {
	confirmed := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	trust := identity.Trust{Epoch: 2, Version: 7}
	key := identity.KeyFromSeed([32]byte{1}).Public().Text()

	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		_, err := Open(&host{dir: dir, now: confirmed, trust: trust}).Confirm(key)
		testcheck.NoError(t, err)
	}

	due := fleet.InstantOf(confirmed.Add(72 * time.Hour).UnixNano())
	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		got := Open(&host{dir: dir, now: confirmed, trust: trust}).Pending()
		if got == nil || got.Key != key || got.Due != due {
			t.Errorf("%s: got %+v, want the key %s, due at %v", dir, got, key, due)
		}
	}
}
