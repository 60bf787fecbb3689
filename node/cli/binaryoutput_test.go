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
		altered = `output of node0\d is not plain text.*\n.*--raw`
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

// One host's redirected text is exact, or the exit code is 5.
func TestRedirectedText(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	dir := t.TempDir()
	original, copied := filepath.Join(dir, "original"), filepath.Join(dir, "copy")

	for _, tc := range []struct {
		name, content string
		inPipe        string // what a pipe gets instead of the content
	}{
		{name: "CRLF", content: "a,b\r\n1,2\r\n"},
		{name: "colors and progress", content: "\x1b[1;31m10%\r\x1b[K100%\x1b[m\n"},
		{name: "Latin-1", content: "un caf\xe9", inPipe: `un caf\xe9`},
		{name: "a window title", content: "a long line\x1b]0;title\a\r\n", inPipe: `a long line\x1b]0;title\x07\r` + "\n"},
	} {
		testcheck.NoError(t, os.WriteFile(original, []byte(tc.content), 0o600))
		for _, args := range [][]string{
			{"run", "node01", "--", "cat", original},
			{"command", "output", "last", "node01"},
		} {
			if got := w.redirect(t, copied, 0, ``, args...); got != tc.content {
				t.Errorf("%s: %q wrote %q to a file, want %q", tc.name, args, got, tc.content)
			}

			wantCode, want := 0, tc.content
			if tc.inPipe != "" {
				wantCode, want = cmdenv.ExitPart, tc.inPipe
			}
			if code := w.run(t, args...); code != wantCode || w.stdout.String() != want {
				t.Errorf("%s: %q wrote %q to a pipe with exit code %d, want %q and %d", tc.name, args, w.stdout.String(), code, want, wantCode)
			}
		}
	}

	// A log is no copy, so escaping its text is no error.
	log, err := os.Create(filepath.Join(dir, "log"))
	testcheck.NoError(t, err)
	defer log.Close()
	w.Out, w.Err = log, log
	code := w.run(t, "command", "output", "last")
	logged, err := os.ReadFile(log.Name())
	testcheck.NoError(t, err)
	if code != 0 || !strings.Contains(string(logged), `\x1b]0;title`) {
		t.Errorf("exit code %d, and the log has %q; want 0 and escaped text", code, logged)
	}
}

// --quiet is refused only where it would leave an empty file in place of one host's output.
func TestQuietIntoFile(t *testing.T) {
	w, _ := startFleet(t, 2, 1)

	for _, tc := range []struct {
		name, hosts string
		flag        int
		isStderr    bool
		wantCode    int
	}{
		{name: "> FILE", hosts: "node01", wantCode: cmdenv.ExitUsage},
		{name: ">> FILE", hosts: "node01", flag: os.O_APPEND},
		{name: "> FILE 2>&1", hosts: "node01", isStderr: true},
		{name: "several hosts", hosts: "node[01-02]"},
	} {
		dir := t.TempDir()
		file, err := os.OpenFile(filepath.Join(dir, "out"), os.O_WRONLY|os.O_CREATE|tc.flag, 0o600)
		testcheck.NoError(t, err)
		w.Out, w.Err = file, &w.stderr
		if tc.isStderr {
			w.Err = file
		}

		witness := filepath.Join(dir, "ran")
		code := w.run(t, "run", tc.hosts, "--quiet", "--", "touch", witness)
		testcheck.NoError(t, file.Close())
		_, err = os.Stat(witness)
		if ran := err == nil; code != tc.wantCode || ran != (tc.wantCode == 0) {
			t.Errorf("%s: exit code %d, want %d; the command ran: %t\n%s", tc.name, code, tc.wantCode, ran, w.stderr.String())
		}
	}
}

// Text with headings or prefixes is a report, in which escaping is no error.
func TestEscapedText(t *testing.T) {
	w, _ := startFleet(t, 2, 1)

	// The last byte could start a UTF-8 sequence, and the line is unterminated.
	w.check(t, 0, `un caf\\xe9`, `^2 Success of 2, \S+\n$`, "run", "--all", "--", `printf 'un caf\351'`)
	w.check(t, 0, `^node01: un caf\\xe9\nnode02: un caf\\xe9\n$`, ``, "command", "output", "last", "node[01-02]")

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
		w.check(t, 0, `done`, ``, args...)
	}
	w.check(t, 0, `done`, `node01: stderr is binary.*-o dir`, "command", "export", "last", "-", "-o", "csv")

	// With --stderr, that stream is the result.
	w.check(t, cmdenv.ExitPart, `\\x00`, `output of node01 is not plain text`, "command", "output", "last", "node01", "--stderr")
}
