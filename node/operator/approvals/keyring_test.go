package approvals

import (
	"os"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/credentials"
)

func TestKeyringDeletesOnlyItsExpiredKeys(t *testing.T) {
	k := Keyring{Dir: credentials.Dir(t.TempDir())}
	add := func(name fleet.OperatorName) string {
		key, err := identity.GenerateKey()
		testcheck.NoError(t, err)
		if name == "" {
			name = leaseName("ann", "root", key.Public())
		}
		testcheck.NoError(t, k.add(identity.Credential{Fleet: fleet.IDOf(key.Public()), Name: "acme", Operator: name, Key: key, Addresses: []string{"127.0.0.1:7790"}}))
		return k.folder().Path(string(name))
	}
	expired, recent, operator, notes := add(""), add(""), add("admin"), k.folder().Path("notes.txt")
	testcheck.NoError(t, os.WriteFile(notes, []byte("text"), 0o600))
	for _, path := range []string{expired, operator, notes} {
		testcheck.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-keyLife-time.Hour)))
	}
	add("")
	for path, want := range map[string]bool{expired: false, recent: true, operator: true, notes: true} {
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: %v, want kept = %t", path, err, want)
		}
	}
}
