package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/secrets"
	"fleet/node/sim"
	"fleet/node/spec/definition"
)

// TestSecretsWithoutQuorum checks that a host can read a granted secret while two of three
// voters are down, even after a restart. Access ends after three days, or when the grant is
// removed. The plaintext is never written to disk.
func TestSecretsWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const canary = "c4n4ry-without-quorum"
		f := sim.New(t, 3, 1)
		defer f.StopAll()
		c, err := client.Open(t.Context(), f.Credential, client.Options{
			Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator), KeepTrust: func(fleet.PublicKey, *identity.Trust) {},
		})
		testcheck.NoError(t, err)
		defer c.Close()
		key, err := c.SecretKey(t.Context())
		testcheck.NoError(t, err)
		define := func(typ, name string, expect uint32, content []byte, attributes map[string]string) {
			t.Helper()
			item := fleet.DefineItem{Name: name, Expect: expect, Attributes: attributes, Remove: content == nil}
			_, err := c.Define(t.Context(), typ, []client.Change{{DefineItem: item, Content: content}})
			testcheck.NoError(t, err)
		}

		sealed, err := secrets.Seal(key, "/app/password", []byte(canary))
		testcheck.NoError(t, err)
		define(definition.Parameter, "/app/password", 0, sealed,
			map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)})
		// The same ciphertext under another name must not decrypt, and must not block other parameters.
		define(definition.Parameter, "/app/taken", 0, sealed,
			map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)})

		read := func() (string, error) { return f.Nodes["n4"].ParamEndpoint.Secret(t.Context(), "/app/password", 1) }
		if _, err := read(); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("reading without a grant returned %v, want Denied", err)
		}

		define(fleet.GrantType, "/app", 0, (&fleet.ReadGrant{Readers: []fleet.Reader{{}}}).Encode(), nil)
		time.Sleep(time.Millisecond) // a command must see changes committed just before it
		wantSecret := func(when string) {
			t.Helper()
			if value, err := read(); err != nil || value != canary {
				t.Errorf("%s, the host reads %q, %v; want %q", when, value, err, canary)
			}
		}
		wantSecret("with a grant")
		if value, err := f.Nodes["n4"].ParamEndpoint.Secret(t.Context(), "/app/taken", 1); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("reading the secret under another name returned %q, %v; want NotFound", value, err)
		}

		// Without a quorum, the host uses its cache, for three days.
		f.Crash("n2")
		f.Crash("n3")
		wantSecret("with two of three voters off")
		f.Crash("n4")
		f.Start("n4")
		time.Sleep(time.Second)
		wantSecret("after a start")
		f.SetSkew("n4", 71*time.Hour) // expiry uses the host's clock, and skewing it is faster than waiting
		wantSecret("for three days")
		f.SetSkew("n4", 73*time.Hour)
		if _, err := read(); fleet.KindOf(err) != fleet.Unavailable {
			t.Errorf("reading after three days returned %v, want Unavailable", err)
		}

		// No host has the plaintext on its disk.
		err = filepath.WalkDir(f.Dir, func(path string, d os.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			text, err := os.ReadFile(path)
			if strings.Contains(string(text), canary) {
				t.Errorf("%s contains the secret in plaintext", path)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
		f.SetSkew("n4", 0)

		// A host with no cache waits for the voters, so that its applications can start.
		f.Crash("n4")
		testcheck.NoError(t, os.Remove(filepath.Join(f.DataDir("n4"), "parameters.sealed")))
		f.Start("n4")
		first := make(chan error)
		go func() {
			_, err := read()
			first <- err
		}()
		time.Sleep(time.Second)
		f.Start("n2")
		f.Start("n3")
		if err := <-first; err != nil {
			t.Errorf("reading with no cache while the voters start returned %v, want the secret", err)
		}
		time.Sleep(time.Minute)
		wantSecret("with the voters back")

		// Removing the grant ends access, and deletes the cache.
		define(fleet.GrantType, "/app", 1, nil, nil)
		time.Sleep(time.Second)
		if _, err := read(); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("reading after the grant was removed returned %v, want Denied", err)
		}
		if _, err := os.Stat(filepath.Join(f.DataDir("n4"), "parameters.sealed")); !os.IsNotExist(err) {
			t.Errorf("Stat of the cache returned %v after the grant was removed, want that it does not exist", err)
		}
	})
}
