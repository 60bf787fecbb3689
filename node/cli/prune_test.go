package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
)

// succeeds runs a command line that must exit with 0, and returns both streams.
func (w *world) succeeds(t *testing.T, args ...string) (stdout, stderr string) {
	t.Helper()
	code, stdout, stderr := w.runOutput(t, args...)
	if code != cmdenv.ExitDone {
		t.Fatalf("fleet %q: exit code %d\n%s%s", args, code, stdout, stderr)
	}
	return stdout, stderr
}

// TestPrune needs a fleet of its own, because --prune would delete what scripts put
// into the shared one.
func TestPrune(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := t.TempDir()
	prod := filepath.Join(dir, "prod")
	for name, text := range map[string]string{
		"prod/app.yaml":    "kind: parameters\nparameters: {/app/a: 1}\n",
		"prod/grants.yaml": "kind: grants\ngrants: {/app: {hosts: all}}\n",
		"common/ntp.yaml":  "kind: parameters\nparameters: {/ntp: 1}\n",
	} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(filepath.Join("..", "common"), filepath.Join(prod, "common")); err != nil {
		t.Skip(err)
	}
	wants := func(code int, stderr string, args ...string) {
		t.Helper()
		if got, _, said := w.runOutput(t, args...); got != code || !strings.Contains(said, stderr) {
			t.Errorf("fleet %q: exit code %d, want %d and %q\n%s", args, got, code, stderr, said)
		}
	}
	has := func(when, want string) {
		t.Helper()
		if out, _ := w.succeeds(t, "param", "ls", "-o", "name"); strings.Join(strings.Fields(out), " ") != want {
			t.Errorf("%s the fleet has %q, want %s", when, out, want)
		}
	}
	answer := func(text string) {
		w.InTTY = true
		w.stdin.WriteString(text + "\n")
	}
	w.succeeds(t, "param", "put", "/ntp=1", "/app/old=1", "/apple=1")
	w.succeeds(t, "apply", prod)

	wants(cmdenv.ExitUsage, "--prune-path is empty", "apply", prod, "--prune", "--prune-path", "")
	wants(cmdenv.ExitUsage, "--confirm requires a terminal", "apply", prod, "--prune", "--confirm")
	answer("n")
	wants(cmdenv.ExitFailed, "- parameter  /app/old\n- parameter  /apple\nDelete 2 definitions", "apply", prod, "--prune", "--confirm")
	has("after no", "/app/a /app/old /apple /ntp")
	answer("y")
	wants(cmdenv.ExitDone, "Delete 1 definition", "apply", prod, "--prune-path", "/app/", "--confirm")
	has("after --prune-path", "/app/a /apple /ntp")
	wants(cmdenv.ExitDone, "1 change", "apply", prod, "--prune")
	has("after --prune with a linked directory", "/app/a /ntp")

	if err := os.Remove(filepath.Join(prod, "grants.yaml")); err != nil {
		t.Fatal(err)
	}
	for _, verb := range []string{"diff", "apply"} {
		wants(cmdenv.ExitDone, "grants remain in the fleet and still grant access", verb, prod, "--prune")
	}
	wants(cmdenv.ExitDone, "fleet param grant rm /app\n", "diff", prod, "--prune-path", "/app")
	wants(cmdenv.ExitFailed, "fleet param grant rm /app\n", "apply", prod, "--prune-path", "/app")

	w.succeeds(t, "param", "rm", "/app/a", "/ntp")
	exists := func(name string) bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
	answer("n")
	wants(cmdenv.ExitFailed, "- parameter /app/a in app.yaml\nDelete 1 definition", "export", prod, "--prune", "--confirm")
	wants(cmdenv.ExitDone, "parameter /app/a in app.yaml exists only in the folder", "export", prod, "--prune-path", "/other")
	if !exists("prod/app.yaml") {
		t.Error("export pruned after no, or outside --prune-path")
	}
	wants(cmdenv.ExitDone, "/ntp in common/ntp.yaml was not removed", "export", prod, "--prune")
	if exists("prod/app.yaml") || !exists("common/ntp.yaml") {
		t.Error("export --prune must delete the folder's own file and keep the linked one")
	}

	if err := os.Rename(filepath.Join(dir, "common"), filepath.Join(dir, "moved")); err != nil {
		t.Fatal(err)
	}
	wants(cmdenv.ExitUsage, "broken symbolic link", "apply", prod, "--prune")
}
