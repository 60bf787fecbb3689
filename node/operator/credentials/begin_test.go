package credentials

import (
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

func TestInvalidNameKeepsPendingKey(t *testing.T) {
	root := identity.KeyFromSeed([32]byte{1})
	target := &Target{Fleet: fleet.IDOf(root.Public()), Addresses: []string{"127.0.0.1:7790"}}
	target.Name = "prod"
	login := Login{Dir: Dir(t.TempDir())}
	_, path, err := login.Begin(target, "pat", "", nil)
	testcheck.NoError(t, err)

	if _, _, err := login.Begin(target, "not a name", "", nil); err == nil {
		t.Fatal("the name was accepted")
	}
	if _, err := os.Stat(path); err != nil {
		t.Errorf("the earlier key is lost: %v", err)
	}
}
