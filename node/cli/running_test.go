package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// waitFor returns a script that ends once a file exists, or fails after a minute.
func waitFor(path string) string {
	return "timeout 60 sh -c 'until test -e " + path + "; do sleep 0.1; done'"
}

// "command output" prints what a running host has written, although nobody has followed the command.
func TestOutputOfRunningHost(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := shortDir(t)
	end := filepath.Join(dir, "end")

	// The output is several pieces long.
	w.check(t, 0, ``, ``, "run", "node01", "--detach", "--", "echo warning >&2; seq 40000; "+waitFor(end)+"; echo over")
	for deadline := time.Now().Add(scriptDeadline); !strings.HasSuffix(w.stdout.String(), "\n40000\n"); time.Sleep(50 * time.Millisecond) {
		if code := w.run(t, "command", "output", "last", "node01"); code == 0 || time.Now().After(deadline) {
			t.Fatalf("exit %d with %d bytes of output: %s", code, w.stdout.Len(), w.stderr.String())
		}
	}

	const running = `node01 is still running; follow it with: fleet command attach [0-9a-f-]{36}\n$`
	w.check(t, cmdenv.ExitPart, `^1\n2\n`, running, "command", "output", "last", "node01")
	if lines := strings.Count(w.stdout.String(), "\n"); lines != 40000 {
		t.Errorf("got %d lines, want 40000", lines)
	}
	w.check(t, cmdenv.ExitPart, `^warning\n$`, running, "command", "output", "last", "node01", "--stderr")

	testcheck.NoError(t, os.WriteFile(end, nil, 0o600))
	w.check(t, 0, ``, ``, "command", "attach", "last")
	w.check(t, 0, `\n40000\nover\n$`, ``, "command", "output", "last", "node01")
}

// At a terminal, one host's output appears while the command runs, once, and laid out as at its end.
func TestOneHostUnfolds(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	w.OutTTY = true
	w.vars["NO_COLOR"] = "1"

	// The command can succeed only after its first line has reached the screen.
	seen := filepath.Join(shortDir(t), "seen")
	w.Out = cueWriter{&w.stdout, "  first\n", func() {
		if err := os.WriteFile(seen, nil, 0o600); err != nil {
			t.Error(err)
		}
	}}
	const want = `^node01 \(1\)\n  first\n  second\n  stderr:\n    warning\n$`
	w.check(t, 0, want, `^1 Success of 1`, "run", "node01", "--", "echo first; "+waitFor(seen)+" && echo second && echo warning >&2")
	w.check(t, 0, want, `1 Success of 1`, "command", "output", "last")
}
