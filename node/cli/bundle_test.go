package cli

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/operator"
)

// unpack reads a bundle.
func unpack(t *testing.T, path string) map[string]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	r := tar.NewReader(z)
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[h.Name] = string(b)
	}
}

// assertNoSecrets fails if any file in a bundle contains one of the secrets.
func assertNoSecrets(t *testing.T, files map[string]string, secrets map[string]string) {
	t.Helper()
	for what, secret := range secrets {
		if len(secret) < 8 {
			t.Fatalf("%s: the canary %q proves nothing", what, secret)
		}
		for name, content := range files {
			if strings.Contains(content, secret) {
				t.Errorf("%s is in %s", what, name)
			}
		}
	}
}

// Every file that stores a secret gets a canary value. The log gets all of them, because any
// component can write to it.
func TestBundleHoldsNoSecret(t *testing.T) {
	w, f, dir := enrolled(t)
	data := filepath.Join(dir, "d")
	canaries := map[string]string{}
	plant := func(path, name, format string) {
		t.Helper()
		canary := "CANARY" + name + "0123456789abcdefXYZ"
		canaries[path] = canary
		placeFile(t, path, strings.ReplaceAll(format, "CANARY", canary))
	}
	const pem = "-----BEGIN PRIVATE KEY-----\nCANARY\n-----END PRIVATE KEY-----\n"
	for _, name := range []string{"agent", "quorum", "issuer"} {
		plant(filepath.Join(data, "keys", name+".key"), name, pem)
	}
	plant(filepath.Join(data, "gossip.keys"), "gossip", "CANARY\n")
	plant(filepath.Join(data, "journal"), "journal", "fleet journal v1\nCANARY\n")
	plant(filepath.Join(data, "blob", strings.Repeat("ab", 32)), "output", "CANARY")
	plant(filepath.Join(data, "work", "x", "script"), "script", "CANARY")
	plant(filepath.Join(data, "quorum", "raft.db"), "raft", strings.Repeat("\x00", 64)+"CANARY")
	plant(filepath.Join(w.Home, ".config", "fleet", "acme"), "credential", `{"version":1,"fleet":"f","key":"CANARY"}`)
	// A private key stored in a certificate file by mistake.
	crt := filepath.Join(data, "keys", "agent.crt")
	b, err := os.ReadFile(crt)
	if err != nil {
		t.Fatal(err)
	}
	canaries[crt] = "CANARYcrt0123456789abcdef"
	if err := os.WriteFile(crt, append(b, []byte(strings.ReplaceAll(pem, "CANARY", canaries[crt]))...), 0o600); err != nil {
		t.Fatal(err)
	}
	canaries["join token"] = "fleet1_CANARYtoken0123456789"
	canaries["passphrase"] = "CANARYpassphrase"
	f.log = []string{"started", "join with " + canaries["join token"], `err="bad passphrase=` + canaries["passphrase"] + ` given"`}
	// The bundle can redact only secrets that it finds in the host's files. Other secrets never
	// reach the log.
	for what, canary := range canaries {
		switch filepath.Base(what) {
		case "journal", "script", "raft.db", "agent.crt", strings.Repeat("ab", 32):
		default:
			if what != "passphrase" {
				f.log = append(f.log, "a slip: "+canary)
			}
		}
	}
	out := filepath.Join(dir, "b.tar.gz")
	if code := w.run(t, "debug", "bundle", "-o", out); code != 0 || !strings.Contains(w.stdout.String(), out) {
		t.Fatalf("exit %d: %s%s", code, w.stdout.String(), w.stderr.String())
	}
	if info, err := os.Stat(out); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
	files := unpack(t, out)
	assertNoSecrets(t, files, canaries)
	for name, want := range map[string]string{
		"fleet/version.json": "1.2.3", "fleet/config.json": `"Key": "data-dir"`, "fleet/trust.json": `"`, "fleet/certificates/agent.txt": "names ",
		"fleet/data.txt": "keys/agent.key", "fleet/headers.txt": "journal", "fleet/log.txt": "started\n", "fleet/service.json": "active (running)",
		"fleet/missing.txt": "status.json", "fleet/system/proc-version": "Linux",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s has no %q:\n%.600s", name, want, files[name])
		}
	}
	if !strings.Contains(files["fleet/log.txt"], operator.Redacted) {
		t.Error("nothing was redacted: the canaries did not reach the bundle")
	}
	if !strings.Contains(w.stderr.String(), "not included: status.json: no agent runs") {
		t.Errorf("stderr does not list the missing files: %s", w.stderr.String())
	}
}

// The agent is running, and has just run a command that contains a secret.
func TestBundleOfARunningHost(t *testing.T) {
	f := &fakeService{}
	w, dir := withService(t, f)
	f.runsAgent(t, "--log-level", "debug")
	data := filepath.Join(dir, "d")
	w.succeeds(t, "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "host1", "--data-dir", data, "--listen", testcheck.FreeAddress(t))
	w.succeeds(t, "run", "--all", "--", "echo CANARYparameter0123")
	out := filepath.Join(dir, "b.tar.gz")
	w.succeeds(t, "debug", "bundle", "-o", out)
	files := unpack(t, out)
	secrets := map[string]string{"parameter and output": "CANARYparameter"}
	lines := func(path string) {
		t.Helper()
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, word := range regexp.MustCompile(`[A-Za-z0-9+/=]{24,}`).FindAllString(string(b), -1) {
			secrets[path+" "+word[:4]] = word
		}
	}
	for _, name := range []string{"keys/agent.key", "keys/quorum.key", "keys/issuer.key", "gossip.keys"} {
		lines(filepath.Join(data, name))
	}
	b, err := os.ReadFile(filepath.Join(w.Home, ".config", "fleet", "acme"))
	if err != nil {
		t.Fatal(err)
	}
	var cred struct{ Key string }
	if err := json.Unmarshal(b, &cred); err != nil {
		t.Fatal(err)
	}
	secrets["credential"] = cred.Key
	assertNoSecrets(t, files, secrets)
	for name, want := range map[string]string{
		"fleet/status.json": `"Name": "host1"`, "fleet/nodes.json": "host1", "fleet/runtime.json": `"Goroutines"`, "fleet/goroutines.txt": "goroutine ",
		"fleet/process/limits": "Max open files",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s has no %q:\n%.600s", name, want, files[name])
		}
	}
	if files["fleet/missing.txt"] != "" {
		t.Errorf("missing: %s", files["fleet/missing.txt"])
	}
	// Positive control: the bundle does contain the agent's data.
	if !strings.Contains(files["fleet/goroutines.txt"], "runAgent") {
		t.Error("the goroutines are not those of the agent")
	}
}
