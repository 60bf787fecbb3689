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
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		key, err := c.SecretKey(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		define := func(typ, name string, expect uint32, content []byte, attributes map[string]string) {
			t.Helper()
			item := fleet.DefineItem{Name: name, Expect: expect, Attributes: attributes, Remove: content == nil}
			if _, err := c.Define(t.Context(), typ, []client.Change{{DefineItem: item, Content: content}}); err != nil {
				t.Fatal(err)
			}
		}
		sealed, err := secrets.Seal(key, "/app/password", []byte(canary))
		if err != nil {
			t.Fatal(err)
		}
		define(definition.Parameter, "/app/password", 0, sealed,
			map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)})
		// The same ciphertext under another name must not decrypt, and must not block other parameters.
		define(definition.Parameter, "/app/taken", 0, sealed,
			map[string]string{definition.ParameterType: definition.TypeSecureString, definition.ParameterKey: fmt.Sprint(key.N)})
		read := func() (string, error) { return f.Nodes["n4"].ParamEndpoint.Secret(t.Context(), "/app/password", 1) }
		if _, err := read(); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("without a grant: %v", err)
		}
		define(fleet.GrantType, "/app", 0, (&fleet.ReadGrant{Readers: []fleet.Reader{{}}}).Encode(), nil)
		time.Sleep(time.Millisecond) // a command must see changes committed just before it
		want := func(when string) {
			t.Helper()
			if value, err := read(); err != nil || value != canary {
				t.Errorf("%s the host reads %q, %v", when, value, err)
			}
		}
		want("with a grant")
		if value, err := f.Nodes["n4"].ParamEndpoint.Secret(t.Context(), "/app/taken", 1); fleet.KindOf(err) != fleet.NotFound {
			t.Errorf("a secret under another name is read: %q, %v", value, err)
		}
		f.Crash("n2")
		f.Crash("n3")
		want("with two of three voters off")
		f.Crash("n4")
		f.Start("n4")
		time.Sleep(time.Second)
		want("after a start")
		f.SetSkew("n4", 71*time.Hour) // expiry uses the host's clock, and skewing it is faster than waiting
		want("for three days")
		f.SetSkew("n4", 73*time.Hour)
		if _, err := read(); fleet.KindOf(err) != fleet.Unavailable {
			t.Errorf("after three days: %v", err)
		}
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
		if err := os.Remove(filepath.Join(f.DataDir("n4"), "parameters.sealed")); err != nil {
			t.Fatal(err)
		}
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
			t.Errorf("read with no cache while the voters start: %v", err)
		}
		time.Sleep(time.Minute)
		want("with the voters back")
		define(fleet.GrantType, "/app", 1, nil, nil)
		time.Sleep(time.Second)
		if _, err := read(); fleet.KindOf(err) != fleet.Denied {
			t.Errorf("after the grant has ended: %v", err)
		}
		if _, err := os.Stat(filepath.Join(f.DataDir("n4"), "parameters.sealed")); !os.IsNotExist(err) {
			t.Errorf("the cache is still on disk after the grant was removed: %v", err)
		}
	})
}
