package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// runOutput runs a command line and returns its exit code and output.
func (w *world) runOutput(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	code = w.run(t, args...)
	return code, w.stdout.String(), w.stderr.String()
}

// cutConn drops its connection after a given number of bytes have been written.
type cutConn struct {
	net.Conn
	left *atomic.Int64
}

func (c cutConn) Write(b []byte) (int, error) {
	if c.left.Add(-int64(len(b))) < 0 {
		_ = c.Close()
		return 0, errors.New("the cable was cut")
	}
	return c.Conn.Write(b)
}

// An interrupted apply stores nothing, and repeating it makes the fleet match. An export then reproduces
// the folder byte for byte.
func TestApplyResumesAfterDisconnect(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 1, 1)
	const files = 500
	dir := filepath.Join(shortDir(t), "infra")
	if err := os.MkdirAll(filepath.Join(dir, "documents"), 0o755); err != nil {
		t.Fatal(err)
	}
	for i := range files {
		text := fmt.Sprintf("schemaVersion: \"2.2\" # %d\nmainSteps:\n  - {action: 'aws:runShellScript', name: x, inputs: {runCommand: [\"echo %d\"]}}\n", i, i)
		if err := os.WriteFile(filepath.Join(dir, "documents", fmt.Sprintf("doc%03d.yaml", i)), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	left := new(atomic.Int64)
	left.Store(360_000) // the previews for limits and consequences, and about half of the changes
	waiting, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	w.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if left.Load() < 0 {
			giveUp() // --timeout could expire before the first change
			return nil, errors.New("the cable is cut")
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return cutConn{conn, left}, err
	}
	delete(w.vars, "FLEET_SOCKET") // no fallback through the local agent
	if code := execute(waiting, w.Env, []string{"fleet", "apply", dir}); code == cmdenv.ExitDone || left.Load() >= 0 {
		t.Fatal("the connection was not dropped")
	}
	w.Dial = nil
	_, names, _ := w.runOutput(t, "document", "ls", "-o", "name")
	if n := strings.Count(names, "\n"); n != 0 {
		t.Fatalf("%d of %d documents exist after the disconnect; want none", n, files)
	}
	if code, out, stderr := w.runOutput(t, "apply", dir); code != cmdenv.ExitDone {
		t.Fatalf("apply again: %d\n%s%s", code, out, stderr)
	}
	if code, out, _ := w.runOutput(t, "diff", dir, "--prune"); code != cmdenv.ExitDone || out != "" {
		t.Errorf("diff after apply: exit code %d\n%s", code, out)
	}
	if _, out, _ := w.runOutput(t, "document", "versions", "doc000", "-o", "name"); strings.Count(out, "\n") != 1 {
		t.Errorf("versions of a document that was applied twice:\n%s", out)
	}
	exported := filepath.Join(filepath.Dir(dir), "out")
	if code, _, stderr := w.runOutput(t, "export", exported); code != cmdenv.ExitDone {
		t.Fatalf("export: %d %s", code, stderr)
	}
	for i := range files {
		name := filepath.Join("documents", fmt.Sprintf("doc%03d.yaml", i))
		want, err := os.ReadFile(filepath.Join(dir, name))
		got, err2 := os.ReadFile(filepath.Join(exported, name))
		if err != nil || err2 != nil || string(got) != string(want) {
			t.Fatalf("%s is exported as %q, %v; want %q, %v", name, got, err2, want, err)
		}
	}
}

// --prune deletes definitions that are missing from the folder, but only of types that the
// folder contains.
func TestApplyPrunes(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := shortDir(t)
	const doc = `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "x", "inputs": {"runCommand": ["true"]}}]}`
	for _, name := range []string{"keep.json", "gone.json"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(doc), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if code, _, stderr := w.runOutput(t, "apply", dir); code != cmdenv.ExitDone {
		t.Fatal(stderr)
	}
	if err := os.Remove(filepath.Join(dir, "gone.json")); err != nil {
		t.Fatal(err)
	}
	if code, out, stderr := w.runOutput(t, "apply", dir); code != cmdenv.ExitDone || out != "" || !strings.Contains(stderr, "1 definition only in the fleet") {
		t.Errorf("without --prune: %d %q %q", code, out, stderr)
	}
	for _, want := range []string{"- document   gone\n", ""} { // the second run changes nothing
		if code, out, stderr := w.runOutput(t, "apply", dir, "--prune"); code != cmdenv.ExitDone || out != want {
			t.Errorf("with --prune: %d %q %q; want %q", code, out, stderr, want)
		}
	}
}

// Rules are SQL files and baselines are YAML files. An export reproduces them byte for byte,
// and --prune keeps them.
func TestFolderOfRules(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := shortDir(t)
	files := map[string]string{
		"rules/old-openssl.sql": "-- title: OpenSSL is mended\n-- severity: high\nSELECT node FROM application WHERE name = 'openssl' AND version < '3.0.17'\n",
		"baselines/web.yaml":    "kind: baseline # ours\nOperatingSystem: DEBIAN\nApprovalRules: [{Classification: Security}]\n",
	}
	write := func(name, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range files {
		write(name, text)
	}
	wants := func(code int, out string, args ...string) {
		t.Helper()
		if got, stdout, stderr := w.runOutput(t, args...); got != code || !strings.Contains(stdout, out) || out == "" && stdout != "" {
			t.Errorf("fleet %q: exit code %d, want %d and %q\n%s%s", args, got, code, out, stdout, stderr)
		}
	}
	wants(cmdenv.ExitDone, "+ rule       old-openssl  version 1", "apply", dir)
	wants(cmdenv.ExitDone, "", "diff", dir)
	exported := filepath.Join(shortDir(t), "out")
	wants(cmdenv.ExitDone, "old-openssl.sql", "export", exported)
	wants(cmdenv.ExitDone, "", "export", dir, "--prune")
	for name, text := range files {
		for _, folder := range []string{dir, exported} {
			if b, err := os.ReadFile(filepath.Join(folder, name)); err != nil || string(b) != text {
				t.Errorf("%s in %s is %q, %v", name, folder, b, err)
			}
		}
	}
	write("rules/old-openssl.sql", "-- severity: low\nSELECT node FROM application WHERE name = 'openssl'\n")
	wants(cmdenv.ExitFailed, "severity: low", "diff", dir)
	wants(cmdenv.ExitDone, "old-openssl  version 1 -> 2", "apply", dir)
	write("rules/old-openssl.sql", "SELECT node FROM nowhere\n")
	wants(cmdenv.ExitFailed, "", "apply", dir)
}
