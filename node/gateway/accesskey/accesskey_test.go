package accesskey

import (
	"bytes"
	"log"
	"os"
	"strings"
	"testing"

	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

const goldenSecretFile = `{"version":1,"name":"ci","secret":"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567ABCDEFGH","owner":"deploy"}`

func TestSecretFile(t *testing.T) {
	if file, err := parseSecretFile([]byte(goldenSecretFile)); err != nil || shapes.Encode(file) != goldenSecretFile {
		t.Errorf("got %v, %v", file, err)
	}
	for old, damaged := range map[string]string{
		`:1`: `:2`, `"ci"`: `"../ci"`, `ABC`: ``, `"deploy"`: `"a b"`, `"owner"`: `"other"`, `}`: ``, `{`: "{" + strings.Repeat(" ", maxSecretFile),
	} {
		if _, err := parseSecretFile([]byte(strings.Replace(goldenSecretFile, old, damaged, 1))); err == nil || strings.Contains(err.Error(), "XYZ") {
			t.Errorf("%s replaced with %.20s: %v", old, damaged, err)
		}
	}
}

func FuzzSecretFile(f *testing.F) {
	f.Add([]byte(goldenSecretFile))
	f.Fuzz(func(t *testing.T, b []byte) {
		if file, err := parseSecretFile(b); err == nil && (len(file.Secret) != accessSecretLen || strings.ContainsAny(file.Name, `/\`)) {
			t.Errorf("accepted %q", b)
		}
	})
}

// The derivation of access key IDs must not change, because stored keys are looked up by ID.
func TestAccessKeyIDIsStable(t *testing.T) {
	if id := accessKeyID(identity.Credential{Key: identity.KeyFromSeed([32]byte{})}); id != "FLEETCOPDSQHGJNKJC4R" || !isAccessKeyID(id) {
		t.Errorf("got %s", id)
	}
}

func TestKeyRingKeepsDetailsInTheLog(t *testing.T) {
	var logged bytes.Buffer
	ring := &Ring{Dir: Dir(t.TempDir()), Log: log.New(&logged, "", 0)}
	const damaged = "FLEETAAAAAAAAAAAAAAA"
	testcheck.NoError(t, os.WriteFile(ring.Dir.secretPath(damaged), nil, 0o600))
	for _, id := range []string{"", "FLEETBBBBBBBBBBBBBBB", "FLEETA/../AAAAAAAAAA", "./" + damaged} {
		if key, err := ring.Find(id); key != nil || err != nil {
			t.Errorf("%q: %v, %v", id, key, err)
		}
	}
	for range 3 {
		if key, err := ring.Find(damaged); key != nil || err == nil || strings.Contains(err.Error(), string(ring.Dir)) {
			t.Errorf("got %v, %v", key, err)
		}
	}
	if strings.Count(logged.String(), damaged) != 1 {
		t.Errorf("logged %q", &logged)
	}
}
