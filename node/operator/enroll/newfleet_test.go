package enroll

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/protocol/bootstrap"
)

// startRun loads the files in dir, as a run with one host does.
func startRun(t *testing.T, dir string, node fleet.NodeID) (*enrollment, error) {
	keyPath := filepath.Join(dir, "acme.key")
	e := &enrollment{hosts: []*host{{facts: bootstrap.Facts{Node: node}}}}
	e.New = &NewFleet{
		Name:        "acme",
		Operator:    "ann",
		RootKeyPath: keyPath,
		Credentials: credentials.Dir(dir),
		OpenRootKey: func() (*identity.RootKeyFile, identity.PrivateKey, error) {
			return identity.OpenRootKeyFile(keyPath, nil)
		},
		Unlock: func(context.Context, *identity.Credential) error { return nil },
	}

	if err := e.loadCreation(t.Context()); err != nil {
		return nil, err
	}
	if e.fleetExists() {
		return e, nil
	}
	return e, e.creation.chooseFirstVoter()
}

// writeFleetFiles returns a directory with the files of a fleet that is pending on the node "first".
func writeFleetFiles(t *testing.T) string {
	dir := t.TempDir()
	e, err := startRun(t, dir, "first")
	if err != nil {
		t.Fatal(err)
	}
	if err := e.creation.createRootKey("first", time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := e.saveCredential("192.0.2.1:7790"); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestRootKeyCreatesOneFleet(t *testing.T) {
	const record, rootKey, credential = ".acme.enroll", "acme.key", "acme"

	for _, c := range []struct {
		what    string
		missing []string
		node    fleet.NodeID
		exists  bool
		want    string
	}{
		{what: "stopped before the root key", missing: []string{rootKey, credential}, node: "other"},
		{what: "stopped before the credential", missing: []string{credential}, node: "first"},
		{what: "stopped later", node: "first"},
		{what: "another first voter", node: "other", want: "can be finished only there"},
		{what: "finished", missing: []string{record}, node: "other", exists: true},
		{what: "root key is offline", missing: []string{record, rootKey}, want: "already have a fleet"},
		{what: "root key from elsewhere", missing: []string{record, credential}, want: "root key of an existing fleet"},
	} {
		dir := writeFleetFiles(t)
		for _, name := range c.missing {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}

		e, err := startRun(t, dir, c.node)
		expectError(t, c.what, err, c.want)
		if err == nil && e.fleetExists() != c.exists {
			t.Errorf("%s: fleetExists is %t", c.what, !c.exists)
		}
	}
}
