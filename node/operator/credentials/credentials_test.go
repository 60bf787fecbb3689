package credentials

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

func TestParseContext(t *testing.T) {
	b, err := encodeContext("acme")
	if err != nil {
		t.Fatal(err)
	}
	if want := "{\"version\":1,\"current\":\"acme\"}\n"; string(b) != want {
		t.Errorf("version 1: got %q, want %q", b, want)
	}
	if got, err := parseContext(b); err != nil || got != "acme" {
		t.Errorf("got %q, %v", got, err)
	}
	for name, text := range map[string]string{
		"another version": `{"version":2,"current":"acme"}`, "no version": `{"current":"acme"}`, "no name": `{"version":1}`,
		"a path": `{"version":1,"current":"../x"}`, "a hidden file": `{"version":1,"current":".x"}`,
		"an unknown member": `{"version":1,"current":"acme","x":1}`, "more after it": `{"version":1,"current":"acme"}{}`,
		"nothing": "", "too long": `{"version":1,"current":"` + strings.Repeat("a", maxContextFile) + `"}`,
	} {
		if got, err := parseContext([]byte(text)); err == nil {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func FuzzParseContext(f *testing.F) {
	f.Add([]byte(`{"version":1,"current":"acme"}`))
	f.Add([]byte(`{"version":1,"current":"../x"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if name, err := parseContext(b); err == nil && CheckName(name) != nil {
			t.Errorf("accepted %q", name)
		}
	})
}

// Other files in the credential directory are not listed as contexts.
func TestContextsAreCredentialsOnly(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "sub"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"acme", "acme~", contextFile, pendingPrefix + "x", "a b", "x\x1b[2J"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := Dir(dir).Contexts(); err != nil || strings.Join(got, " ") != "acme" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestSaveAddresses(t *testing.T) {
	key, err := identity.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "cred")
	old := identity.Credential{Fleet: fleet.ID(strings.Repeat("a", 32)), Name: "acme", Operator: "me", Key: key,
		Addresses: []string{"10.0.0.1:1", "10.0.0.2:1"}}
	if err := identity.SaveCredential(path, old); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		quorum []string
		want   string
	}{
		{nil, "10.0.0.1:1 10.0.0.2:1"},
		{[]string{"10.0.0.2:1", "10.0.0.1:1"}, "10.0.0.1:1 10.0.0.2:1"},
		{[]string{"10.9.9.9:1"}, "10.9.9.9:1 10.0.0.1:1 10.0.0.2:1"}, // a host that claims to be the only voter
		{[]string{"10.0.0.2:1", "10.0.0.3:1"}, "10.0.0.2:1 10.0.0.3:1 10.9.9.9:1 10.0.0.1:1"},
		{[]string{"10.0.1.1:1", "10.0.1.2:1", "10.0.1.3:1", "10.0.1.4:1", "10.0.1.5:1"},
			"10.0.1.1:1 10.0.1.2:1 10.0.1.3:1 10.0.1.4:1 10.0.1.5:1 10.0.0.2:1 10.0.0.3:1 10.9.9.9:1 10.0.0.1:1"},
		{[]string{"10.0.2.1:1", "10.0.2.2:1"},
			"10.0.2.1:1 10.0.2.2:1 10.0.1.1:1 10.0.1.2:1 10.0.1.3:1 10.0.1.4:1 10.0.1.5:1 10.0.0.2:1 10.0.0.3:1 10.9.9.9:1"},
	} {
		cred, err := identity.LoadCredential(path)
		if err != nil {
			t.Fatal(err)
		}
		saveVoterAddresses(path, cred, tt.quorum, cred.TrustFloor, func(note string) { t.Error(note) })
		if cred, err = identity.LoadCredential(path); err != nil || strings.Join(cred.Addresses, " ") != tt.want {
			t.Errorf("%v: got %v, %v, want %s", tt.quorum, cred.Addresses, err, tt.want)
		}
	}
}

func TestRefreshRaisesFloorThroughLink(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("symbolic links require a privilege")
	}

	dir := t.TempDir()
	file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
	cred := identity.Credential{
		Fleet: fleet.ID(strings.Repeat("a", 32)), Name: "acme", Operator: "me", Key: identity.KeyFromSeed([32]byte{1}), Addresses: []string{"10.0.0.1:1"},
	}
	testcheck.NoError(t, identity.SaveCredential(file, cred))
	testcheck.NoError(t, os.Symlink(file, link))

	floor := identity.TrustFloor{Epoch: 1, Version: 3}
	saveVoterAddresses(link, cred, cred.Addresses, floor, func(note string) { t.Error(note) })

	saved, err := identity.LoadCredential(file)
	testcheck.NoError(t, err)
	if saved.TrustFloor != floor {
		t.Errorf("got the floor %q, want %q", saved.TrustFloor, floor)
	}
	if _, err := os.Readlink(link); err != nil {
		t.Errorf("the link was replaced: %v", err)
	}
}
