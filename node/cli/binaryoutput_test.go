package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// redirect runs a command line with stdout in a file, and returns that file's content.
func (w *world) redirect(t *testing.T, path string, code int, stderr string, args ...string) string {
	t.Helper()
	file, err := os.Create(path)
	testcheck.NoError(t, err)

	w.Out = file
	w.check(t, code, `^$`, stderr, args...)
	w.Out = &w.stdout
	testcheck.NoError(t, file.Close())

	content, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	return string(content)
}

func TestBinaryOutput(t *testing.T) {
	const (
		script  = `printf '\037\213\000\n\033\303'`
		exact   = "\x1f\x8b\x00\n\x1b\xc3"
		escaped = `^\\x1f\\x8b\\x00\n\\x1b\\xc3$`
		altered = `output of node0\d is binary.*\n.*--raw`
	)
	w, _ := startFleet(t, 2, 1)
	dir := t.TempDir()
	path := filepath.Join(dir, "out")

	// One host's output goes into a file exactly, and into a pipe with --raw.
	for _, args := range [][]string{
		{"run", "node01", "--", script},
		{"command", "attach", "last"},
		{"command", "output", "last", "node01"},
		{"command", "rerun", "last"},
	} {
		if got := w.redirect(t, path, 0, ``, args...); got != exact {
			t.Errorf("%q: the file has %q", args, got)
		}
		w.check(t, cmdenv.ExitPart, escaped, altered, args...)
	}
	w.check(t, 0, ``, ``, "run", "node01", "--raw", "--", script)
	if got := w.stdout.String(); got != exact {
		t.Errorf("--raw: got %q", got)
	}

	// Headings and prefixes alter it, even with --raw.
	w.redirect(t, path, cmdenv.ExitPart, altered, "run", "--all", "--", script)
	for _, arg := range []string{"--raw", "--live", "--no-fold", "--diff", "node[01-02]"} {
		w.check(t, cmdenv.ExitPart, `node`, altered, "command", "output", "last", arg)
	}
	w.check(t, cmdenv.ExitSome, ``, `node01: stdout is binary.*-o dir`, "command", "export", "last", "-", "-o", "csv")
	w.check(t, 0, `\\x1f`, `binary.*--raw`, "command", "grep", ".", "last")

	// Output that is encoded or not printed is not altered.
	w.check(t, 0, `"Bytes": "H4sAChvD"`, ``, "command", "output", "last", "-o", "json")
	w.check(t, 0, `^$`, `^$`, "command", "output", "last", "--quiet")
	w.redirect(t, os.DevNull, 0, ``, "command", "output", "last")

	// A failed host still decides the exit code.
	w.check(t, cmdenv.ExitSome, escaped, altered, "run", "node01", "--", script+"; false")

	// A truncated file is exact as far as it goes, but not a success.
	got := w.redirect(t, path, cmdenv.ExitPart, `truncated`, "run", "node01", "--", "head -c 11000000 /dev/zero")
	if got != strings.Repeat("\x00", 10<<20) {
		t.Errorf("the truncated file has %d bytes, starting with %.8q", len(got), got)
	}
	w.check(t, cmdenv.ExitSome, ``, `node01: stdout is truncated`, "command", "export", "last", filepath.Join(dir, "export"))
	index, err := os.ReadFile(filepath.Join(dir, "export", "index.json"))
	testcheck.NoError(t, err)
	if !strings.Contains(string(index), `"Truncated": true`) {
		t.Errorf("the index does not mark the truncated file: %.2000s", index)
	}
}

func TestEscapedText(t *testing.T) {
	const note = `note: .* escaped; use --raw`
	w, _ := startFleet(t, 2, 1)

	got := w.redirect(t, filepath.Join(t.TempDir(), "out"), 0, note, "run", "node01", "--", `printf '\033[1mbold\r\n'`)
	if want := `\x1b[1mbold\r` + "\n"; got != want {
		t.Errorf("the file has %q, want %q", got, want)
	}

	// The last byte could start a UTF-8 sequence, and the line is unterminated.
	w.check(t, 0, `un caf\\xe9`, note, "run", "--all", "--", `printf 'un caf\351'`)
	w.check(t, 0, `^un caf\\xe9$`, note, "command", "output", "last", "node01")
	w.check(t, 0, `^node01: un caf\\xe9\nnode02: un caf\\xe9\n$`, note, "command", "output", "last", "node[01-02]")

	// --raw does not let a host's stderr control the terminal.
	w.ErrTTY = true
	w.check(t, 0, `^$`, `\\x1b\]0;title`, "run", "node01", "--raw", "--", `printf '\033]0;title' >&2`)
}

// A script writes text to stdout and a NUL to stderr. Escaping a diagnostic corrupts no result, so
// every way to print them succeeds.
func TestBinaryStderr(t *testing.T) {
	const script = `echo done; printf "$FLEET_NODE_ID\0" >&2`
	w, _ := startFleet(t, 2, 1)

	for _, args := range [][]string{
		{"run", "node01", "--", script},
		{"run", "--all", "--live", "--", script},
		{"run", "--all", "--no-fold", "--", script},
		{"run", "--all", "--", script},
		{"command", "attach", "last"},
		{"command", "rerun", "last"},
		{"command", "output", "last"},
		{"command", "output", "last", "--diff"},
	} {
		w.check(t, 0, `done`, `note: .* escaped; use --raw`, args...)
	}
	w.check(t, 0, `done`, `node01: stderr is binary.*-o dir`, "command", "export", "last", "-", "-o", "csv")

	// With --stderr, that stream is the result.
	w.check(t, cmdenv.ExitPart, `\\x00`, `output of node01 is binary`, "command", "output", "last", "node01", "--stderr")
}
