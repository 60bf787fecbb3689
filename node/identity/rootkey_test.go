package identity

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestRootKeyFile(t *testing.T) {
	w := newWorld(t, 1)
	phrase := []byte("correct horse battery staple")
	for name, passphrase := range map[string][]byte{"in the clear": nil, "sealed": phrase} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "acme.key")
			testcheck.NoError(t, CreateRootKeyFile(path, "acme", w.root, w.rootDER, passphrase, w.now))
			wantMode(t, path)
			testcheck.Error(t, CreateRootKeyFile(path, "acme", w.root, w.rootDER, nil, w.now), fleet.Conflict, "already exists")
			asked := 0
			f, key, err := OpenRootKeyFile(path, func() ([]byte, error) { asked++; return phrase, nil })
			testcheck.NoError(t, err)
			if key.Public() != w.root.Public() || f.Fleet != w.fleet || f.Name != "acme" || f.LastTrust != 0 ||
				!bytes.Equal(f.Certificate, w.rootDER) || !f.Created.Equal(w.now) || f.Sealed != (passphrase != nil) {
				t.Errorf("got %+v", f)
			}
			if want := len(passphrase) != 0; (asked == 1) != want {
				t.Errorf("asked %d times for the passphrase", asked)
			}
			content, err := os.ReadFile(path)
			testcheck.NoError(t, err)
			if f.Sealed && bytes.Contains(content, []byte(`"key"`)) {
				t.Error("the encrypted file contains the plaintext key")
			}
			if !f.Sealed {
				return
			}
			_, _, err = OpenRootKeyFile(path, nil)
			testcheck.Error(t, err, fleet.Denied, "encrypted with a passphrase")
			_, _, err = OpenRootKeyFile(path, func() ([]byte, error) { return []byte("wrong"), nil })
			testcheck.Error(t, err, fleet.Denied, "wrong passphrase")
			stop := errors.New("terminal closed")
			if _, _, err = OpenRootKeyFile(path, func() ([]byte, error) { return nil, stop }); !errors.Is(err, stop) {
				t.Errorf("the prompt's error is lost: %v", err)
			}
			// An encrypted key file may be world-readable.
			testcheck.NoError(t, os.Chmod(path, 0o644))
			if _, err := ReadRootKeyFile(path); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestRootKeyFileSignsOneOfAVersion checks that a trust.json version is never signed twice,
// and that a compromised leader cannot get one signed on top of an outdated version.
func TestRootKeyFileSignsOneOfAVersion(t *testing.T) {
	w := newWorld(t, 1)
	path := filepath.Join(t.TempDir(), "acme.key")
	testcheck.NoError(t, CreateRootKeyFile(path, "acme", w.root, w.rootDER, nil, w.now))
	open := func() *RootKeyFile {
		t.Helper()
		f, err := ReadRootKeyFile(path)
		testcheck.NoError(t, err)
		return f
	}
	one := bigTrust(w)
	one.Version = 4
	other := one
	other.Issuers = one.Issuers[:1]
	sign := func(f *RootKeyFile, tr Trust, want uint32) []byte {
		t.Helper()
		b, err := f.SignTrust(w.root, tr)
		testcheck.NoError(t, err)
		signed, err := ParseTrust(b, w.root.Public())
		if err != nil || signed.Version != want || f.LastTrust != want || open().LastTrust != want {
			t.Fatalf("signed %+v, %v, the file says %d; want version %d", signed, err, open().LastTrust, want)
		}
		return b
	}
	first := sign(open(), one, 5)
	if again := sign(open(), one, 5); !bytes.Equal(first, again) {
		t.Error("signing the same content again produced a different file")
	}
	sign(open(), other, 6) // version 5 is taken, whether or not the fleet has it
	sign(open(), one, 7)
	one.Version = 7 // the fleet has committed version 7
	sign(open(), one, 8)

	// Versions older than 7 are now rejected.
	one.Version = 6
	_, err := open().SignTrust(w.root, one)
	testcheck.Error(t, err, fleet.Conflict, "the fleet reports trust.json version 6, but version 7 was already recorded")
	testcheck.Error(t, open().CheckShown(6), fleet.Conflict, "version 7 was already recorded")
	testcheck.NoError(t, open().NoteTrust(9))
	if err := errors.Join(open().NoteTrust(8), open().CheckShown(9)); err != nil {
		t.Error(err)
	}
	testcheck.Error(t, open().CheckShown(8), fleet.Conflict, "version 9 was already recorded")

	// Two processes have the file open at once.
	one.Version = 9
	a, b := open(), open()
	sign(a, one, 10)
	sign(b, other2(one), 11)
	testcheck.Error(t, a.record(10, 9, 1, []byte("x")), fleet.Conflict, "signed a different trust.json with version 11")
	testcheck.Error(t, a.record(11, 9, 1, []byte("x")), fleet.Conflict, "signed a different trust.json with version 11")
	if want := other2(one).Epoch; open().Epoch != want {
		t.Errorf("the file remembers epoch %d, want %d", open().Epoch, want)
	}
	wantMode(t, path)
	if entries, _ := os.ReadDir(filepath.Dir(path)); len(entries) != 1 {
		t.Errorf("files left behind: %v", entries)
	}
	if _, key, err := OpenRootKeyFile(path, nil); err != nil || key.Public() != w.root.Public() {
		t.Errorf("after signing: %v", err)
	}
}

// TestRootKeyFileThatCannotBeWritten checks that a key on a full or read-only medium still signs.
func TestRootKeyFileThatCannotBeWritten(t *testing.T) {
	w := newWorld(t, 1)
	// With a name this long, creating the temporary file fails.
	path := filepath.Join(t.TempDir(), strings.Repeat("a", 250))
	made := filepath.Join(filepath.Dir(path), "made")
	testcheck.NoError(t, errors.Join(CreateRootKeyFile(made, "acme", w.root, w.rootDER, nil, w.now), os.Rename(made, path)))
	f, err := ReadRootKeyFile(path)
	testcheck.NoError(t, err)
	signed, err := f.SignTrust(w.root, bigTrust(w))
	testcheck.NoError(t, err)
	next, err := ParseTrust(signed, w.root.Public())
	testcheck.NoError(t, err)
	if err := f.NoteTrust(next.Version); err == nil {
		t.Error("NoteTrust did not report that the file cannot be written")
	}
}

func other2(t Trust) Trust {
	t.Epoch++
	return t
}

func TestRootKeyFileRefuses(t *testing.T) {
	w, other := newWorld(t, 1), newWorld(t, 101)
	dir := t.TempDir()
	none := filepath.Join(dir, "none")
	err := CreateRootKeyFile(none, "acme", w.root, other.rootDER, nil, w.now)
	testcheck.Error(t, err, fleet.Unauthenticated, "belongs to fleet")
	testcheck.Error(t, CreateRootKeyFile(none, "A b", w.root, w.rootDER, nil, w.now), fleet.Invalid, "fleet name")
	if err := CreateRootKeyFile(none, "acme", PrivateKey{}, w.rootDER, nil, w.now); err == nil {
		t.Error("saved the zero key")
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 0 {
		t.Errorf("files left behind: %v", entries)
	}
	path := filepath.Join(dir, "good")
	testcheck.NoError(t, CreateRootKeyFile(path, "acme", w.root, w.rootDER, nil, w.now))
	b, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	good := string(b)
	cases := []struct {
		name     string
		old, new string
		kind     fleet.Kind
		part     string
	}{
		{"unknown version", `"version": 1`, `"version": 4`, fleet.Invalid, "version 4"},
		{"unknown key", `"version": 1`, `"version": 1, "x": 1`, fleet.Corrupt, "unknown key"},
		{"other fleet", string(w.fleet), string(other.fleet), fleet.Corrupt, "belongs to fleet"},
		{"no key", `"key"`, `"sealed"`, fleet.Corrupt, ""},
		{"neither", `"key": "`, `"sealed": "", "key": "`, fleet.Corrupt, ""},
		{"bad name", `"acme"`, `"A b"`, fleet.Corrupt, "fleet name"},
		{"bad date", `2026-03-01`, `2026-99-01`, fleet.Corrupt, "parsing time"},
		{"cut off", "}", "", fleet.Corrupt, ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "key")
			text := strings.Replace(good, c.old, c.new, 1)
			if c.name == "neither" {
				text = good[:strings.Index(good, `"key"`)] + `"key": ""}`
			}
			testcheck.NoError(t, os.WriteFile(path, []byte(text), 0o600))
			_, _, err := OpenRootKeyFile(path, func() ([]byte, error) { return []byte("x"), nil })
			testcheck.Error(t, err, c.kind, c.part)
		})
	}
	needsModes(t, 0o640)
	testcheck.NoError(t, os.Chmod(path, 0o640))
	_, err = ReadRootKeyFile(path)
	testcheck.Error(t, err, fleet.Invalid, "lets others read it")
}
