package cli

import (
	"bytes"
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/lib/testcheck"
	"fleet/node/operator"
)

// check runs a command line, compares its exit code, and matches stdout and stderr against patterns.
func (w *world) check(t *testing.T, code int, out, err string, args ...string) {
	t.Helper()
	if got := w.run(t, args...); got != code {
		t.Errorf("fleet %s: exit %d, want %d", strings.Join(args, " "), got, code)
	}
	if !regexp.MustCompile(out).MatchString(w.stdout.String()) {
		t.Errorf("fleet %s: stdout:\n%s\nwant %s", strings.Join(args, " "), w.stdout.String(), out)
	}
	if !regexp.MustCompile(err).MatchString(w.stderr.String()) {
		t.Errorf("fleet %s: stderr:\n%s\nwant %s", strings.Join(args, " "), w.stderr.String(), err)
	}
}

// newest is the ID of the newest command.
func (w *world) newest(t *testing.T) string {
	t.Helper()
	w.check(t, 0, `^[0-9a-f-]{36}\n$`, ``, "command", "ls", "--limit", "1", "-o", "name")
	return strings.TrimSpace(w.stdout.String())
}

func TestRunSelectionAndOptions(t *testing.T) {
	w, _ := startFleet(t, 3, 1)
	nasty := "\"; rm -rf / #\n'$(id)`id`\\ \t*{{ commands }}é"
	dir := shortDir(t)
	script := filepath.Join(dir, "check.sh")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(script, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	// Host selection.
	w.check(t, 0, `^node\[01-02\] \(2\)\n  x\n$`, ``, "run", "node[01-02]", "--", "echo", "x")
	w.check(t, 0, `^node\[01,03\] \(2\)\n`, ``, "run", "-w", "node[01-03]!node02", "echo", "x")
	w.check(t, 0, `^node\[01,03\] \(2\)\n`, ``, "run", "--all", "--exclude", "node02", "--", "echo", "x")
	w.check(t, 0, `^node03: x\n`, ``, "run", "--no-fold", "-l", "env=dev", "-x", "node02", "--", "echo", "x")
	w.check(t, 0, `^node\[01-03\] \(3\)\n`, ``, "run", "-w", "@*", "--", "echo", "x")
	w.check(t, 0, `^node02: x\n`, ``, "run", "--no-fold", "-w", "*2", "--", "echo", "x")
	w.check(t, 1, `^$`, `hosts not found: node\[04-09\]\n`, "run", "-w", "node[01-09]", "--", "echo", "x")
	w.check(t, 1, `^$`, `host "nodo02" not found\nhint: +did you mean node02\?`, "run", "--all", "-x", "nodo02", "--", "echo", "x")
	w.check(t, 1, `^$`, `no hosts match`, "run", "--all", "-x", "@*", "--", "echo", "x")
	w.check(t, 0, `(?s)^NAME.*node01.*node03`, `^2 hosts would run it\n$`, "run", "--all", "-x", "node02", "--dry-run", "--", "rm", "-rf", "/")

	// The command and its environment.
	w.check(t, 0, `^\|`+regexp.QuoteMeta(display.Escape(nasty))+`\|$`, ``,
		"run", "-w", "node01", "--env", "V="+nasty, "--env", "E=", "--", `printf '|%s|%s' "$V" "$E"; test "${E-x}" = ""`)
	w.check(t, 0, `^\| a,b=c \|\|\|\n`, ``, "run", "-w", "node01", "-e", "V= a,b=c ", "-e", "E=", "--", `echo "|$V||$E|"`)
	w.check(t, 0, `^/usr/bin\n$`, ``, "run", "-w", "node01", "--workdir", "/usr/bin", "--", "pwd")
	w.check(t, 64, `^$`, `invalid --env "V": expected NAME=VALUE`, "run", "-w", "node01", "--env", "V", "--", "x")
	w.check(t, 64, `^$`, `invalid variable name "1V"`, "run", "-w", "node01", "--env", "1V=x", "--", "x")
	w.check(t, 64, `^$`, `LD_PRELOAD may not be set, because it allows code injection`, "run", "-w", "node01", "--env", "LD_PRELOAD=secret", "--", "x")
	if strings.Contains(w.stderr.String(), "secret") {
		t.Errorf("a value is shown: %s", w.stderr.String())
	}
	w.check(t, 64, `^$`, `are reserved`, "run", "-w", "node01", "--env", "FLEET_X=1", "--", "x")
	w.check(t, 64, `^$`, `invalid --env "V": not valid UTF-8`, "run", "-w", "node01", "--env", "V=\xff", "--", "x")
	w.check(t, 64, `^$`, `cannot send .*\nhint: +send binary data with --stdin`, "run", "-w", "node01", "--", "echo \xff")
	w.check(t, 64, `^$`, `invalid --shell "zsh": expected one of auto, sh, bash, powershell`, "run", "-w", "node01", "--shell", "zsh", "--", "x")
	w.check(t, 2, `^$`, `PowerShell is not installed on this host`, "run", "-w", "node01", "--shell", "powershell", "--", "x")
	write("#!/usr/bin/env -S sed -n 2p\nsecond\n")
	w.check(t, 0, `^second\n$`, ``, "run", "-w", "node01", "--script", script)
	write("#!/nonexistent\necho by sh\n")
	w.check(t, 0, `^by sh\n$`, ``, "run", "-w", "node01", "--script", script, "--shell", "sh")
	w.check(t, 0, `^by sh\n`, ``, "run", "--shell", "sh", "--script", script, "-w", "node01")
	w.stdin.WriteString("echo from stdin\n")
	w.check(t, 0, `^from stdin\n$`, ``, "run", "-w", "node01")
	w.stdin.WriteString("echo from stdin\n")
	w.check(t, 0, `^from stdin\n$`, ``, "run", "-w", "node01", "-")
	w.stdin.WriteString("echo from stdin\n")
	w.check(t, 0, `^from stdin\n$`, ``, "run", "-w", "node01", "--script", "-")
	w.check(t, 64, `^$`, `no command specified, and stdin is empty`, "run", "-w", "node01")
	w.check(t, 64, `^$`, `--diff cannot be used with --no-fold`, "run", "--all", "--diff", "--no-fold", "--", "x")

	// Result display.
	w.check(t, 0, `(?s)^node\[01,03\] \(2\)\n  a\n  b\nnode02 \(1\)  differs from node\[01,03\]\n  @@ -1,2 \+1,2 @@\n   a\n  -b\n  \+\\x1b\[31mc\n$`, ``,
		"run", "--all", "--diff", "--", `echo a; case $FLEET_NODE_ID in `+w.id(t, "node02")+`) printf '\033[31mc\n';; *) echo b;; esac`)
	w.check(t, 2, `(?s)^node\[01,03\] \(2\)\n  a\nnode02 \(1\)  Failed, exit code 3  differs from node\[01,03\]\n  \(the same output\)\n$`, `2 Success, 1 Failed of 3`,
		"run", "--all", "--diff", "--", `echo a; test $FLEET_NODE_ID != `+w.id(t, "node02")+` || exit 3`)
}

// id is the ID of a host.
func (w *world) id(t *testing.T, name string) string {
	t.Helper()
	w.check(t, 0, `^mi-[0-9a-f]{17}\n$`, ``, "node", "ls", name, "-o", "name")
	return strings.TrimSpace(w.stdout.String())
}

const hostileScript = `printf 'plain\n=cmd|calc\n\033]0;owned\007 match\n\377\n'; echo 'err match' >&2`

func TestCommandVerbs(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 3, 1)
	dir := shortDir(t)

	// Test "fleet command ls" and its filters.
	w.check(t, 1, `^$`, `no command has run yet`, "command", "grep", "x")
	w.check(t, 2, ``, ``, "run", "--all", "--", `echo hello; test $FLEET_NODE_ID != `+w.id(t, "node02")+` || exit 3`)
	failed := w.newest(t)
	w.check(t, 0, ``, ``, "run", "node[01-02]", "--", hostileScript)
	id := w.newest(t)
	w.check(t, 0, `^`+id+`\n`+failed+`\n$`, ``, "command", "ls", "--since", "1h", "-o", "name")
	w.check(t, 0, `^$`, ``, "command", "ls", "--since", time.Now().Add(time.Hour).Format("2006-01-02T15:04"), "-o", "name")
	w.check(t, 0, `^`+failed+`\n$`, ``, "command", "ls", "--node", "node03", "-o", "name")
	w.check(t, 0, `^`+failed+`\n$`, ``, "command", "ls", "--status", "Failed", "--document", "Fleet-RunShellScript", "-o", "name")
	w.check(t, 0, `^$`, ``, "command", "ls", "--operator", "nobody", "-o", "name")
	w.check(t, 0, `COMMAND +REQUESTED +BY +STATUS`, ``, "command", "ls")
	by := regexp.MustCompile(`\d\d:\d\d:\d\d\S* +(\S+)`).FindStringSubmatch(w.stdout.String())
	if by == nil {
		t.Fatalf("no operator is listed for the command: %s", w.stdout.String())
	}
	w.check(t, 0, `^`+id+`\n`+failed+`\n$`, ``, "command", "ls", "--operator", by[1], "-o", "name")
	w.check(t, 64, `^$`, `invalid --since "soon": expected a duration or a time\nhint: +for example 2h`, "command", "ls", "--since", "soon")
	w.check(t, 0, `^`+id+`\n`+failed+`\n$`, ``, "command", "ls", "--since", "yesterday", "--until", "today", "-o", "name")
	w.check(t, 0, `^$`, ``, "command", "ls", "--until", "yesterday", "-o", "name")

	// Test "fleet command attach" and "fleet command show".
	w.check(t, 2, `^node\[01-03\]|(?s)^node\[01,03\] \(2\)\n  hello\nnode02 \(1\)  Failed, exit code 3\n  hello\n$`, `2 Success, 1 Failed of 3`, "command", "attach", failed)
	w.check(t, 2, `(?m)^node02: hello$`, ``, "command", "attach", failed, "--no-fold")
	w.check(t, 0, `(?s)^command .*by  +`+by[1]+`.*node02 +mi-.* Failed`, `(?s)output: fleet command output.*not successful:\n  node02  Failed.*\n    see the output above, or run: fleet command output `+failed+` node02 --stderr`,
		"command", "show", failed)
	w.check(t, 1, `^$`, `command 00000000-0000-4000-8000-000000000000 not found`, "command", "attach", "00000000-0000-4000-8000-000000000000")

	// A command can be named by an ID prefix, and the newest by "last".
	w.check(t, 0, `^`+id+`\n$`, ``, "command", "show", "last", "-o", "name")
	w.check(t, 0, `^`+failed+`\n$`, ``, "command", "show", failed[:9], "-o", "name")
	w.check(t, 0, `^node02: hello\n`, `^$`, "command", "output", failed[:9], "node[02]")
	w.check(t, 0, `^node01:1:hello\n`, `^$`, "command", "grep", "hello", failed[:9])
	w.check(t, 1, `^$`, `none of the newest 2 commands has an ID that starts with 00000000-0000\nhint: .*command ls`, "command", "show", "00000000-0000")
	w.check(t, 64, `^$`, `"las"`, "command", "show", "las")
	w.check(t, 64, `^$`, `"abc"`, "command", "attach", "abc")

	// output for several hosts.
	w.check(t, 0, `^node01: hello\nnode02: hello\n$`, `^$`, "command", "output", failed, "node[01-02]")
	w.check(t, 0, `(?m)^node02: \\x1b\]0;owned\\x07 match\nnode02: \\xff$`, `^$`, "command", "output", id, "node01", "node02")
	w.check(t, 0, `^node01! err match\nnode02! err match\n$`, ``, "command", "output", id, "node[01-02]", "--stderr")
	w.check(t, 2, `^node01: plain\n`, `node03: command .* was not sent to`, "command", "output", id, "node[01,03]")
	w.check(t, 0, "^node01: plain\nnode01: =cmd.calc\nnode01: \x1b", ``, "command", "output", id, "node[01]", "--raw")

	// Test "fleet command grep".
	w.check(t, 0, `^node01:3:\\x1b\]0;owned\\x07 match\nnode01!1:err match\nnode02:3:.*\nnode02!1:err match\n$`, `^searching .*\n$`, "command", "grep", "match")
	w.check(t, 0, `^node01:2\nnode02:2\n$`, ``, "command", "grep", "-c", "match", id)
	w.check(t, 0, `^node01:0\nnode02:1\nnode03:0\n$|^node01:1\nnode02:1\nnode03:1\n$`, ``, "command", "grep", "-c", "-i", "HELLO", failed)
	w.check(t, 0, `^node01\nnode02\n$`, ``, "command", "grep", "-l", "match")
	w.check(t, 0, `^`+id[:8]+` node01:1:plain\n.*\n`+failed[:8]+` node01:1:hello\n`, ``, "command", "grep", "plain|hello", "--last", "2")
	w.check(t, 0, `(?m)^node01:1:plain\nnode01:2:=cmd\|calc\nnode01:4:\\xff$`, ``, "command", "grep", "-v", "match")
	w.check(t, 0, `"Line": 3,`, ``, "command", "grep", "match", "-o", "json")
	w.check(t, 1, `^$`, `^searching .*\n$`, "command", "grep", "nothing like it")
	w.check(t, 64, `^$`, `PATTERN: missing closing \)`, "command", "grep", "(")
	w.check(t, 64, `^$`, `"xx"`, "command", "grep", "x", "xx")

	// Test "fleet command export".
	file := func(name string) []byte {
		t.Helper()
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	w.check(t, 0, `^$`, `out.json: 2 hosts of 2\n`, "command", "export", id, filepath.Join(dir, "out.json"))
	var r remoterun.RunResult
	if err := json.Unmarshal(file("out.json"), &r); err != nil || len(r.Invocations) != 2 || !bytes.HasSuffix(r.Invocations[0].Stdout.Bytes, []byte("\xff\n")) || r.Invocations[0].Stderr.Text != "err match\n" {
		t.Errorf("json: %v %+v", err, r)
	}
	w.check(t, 1, `^$`, `out.json already exists`, "command", "export", id, filepath.Join(dir, "out.json"))
	w.check(t, 0, `^$`, ``, "command", "export", id, filepath.Join(dir, "d"))
	if got := string(file("d/node01.out")); got != "plain\n=cmd|calc\n\x1b]0;owned\x07 match\n\xff\n" {
		t.Errorf("node01.out: %q", got)
	}
	if got := string(file("d/node02.err")); got != "err match\n" {
		t.Errorf("node02.err: %q", got)
	}
	if info, err := os.Stat(filepath.Join(dir, "d", "node01.out")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode: %v %v", info.Mode(), err)
	}
	if !bytes.Contains(file("d/index.json"), []byte(`"ErrFile": "node02.err"`)) {
		t.Errorf("index: %s", file("d/index.json"))
	}
	w.check(t, 0, `^command,node,`, `^$`, "command", "export", id, "-", "-o", "csv")
	rows, err := csv.NewReader(&w.stdout).ReadAll()
	if err != nil || len(rows) != 3 || rows[1][1] != "node01" || !strings.Contains(rows[1][9], `\x1b]0;owned\x07 match`) {
		t.Errorf("csv: %v %q", err, rows)
	}
	w.check(t, 0, ``, ``, "run", "-w", "node01", "--", "echo '=1+1'; head -c 100000 /dev/zero | tr '\\0' x; echo")
	long := w.newest(t)
	w.check(t, 0, ``, ``, "command", "export", long, filepath.Join(dir, "long.csv"))
	if rows, err := csv.NewReader(bytes.NewReader(file("long.csv"))).ReadAll(); err != nil || !strings.HasPrefix(rows[1][9], "'=1+1\n") || len(rows[1][9]) != 100_007 {
		t.Errorf("long csv: %v, %d bytes", err, len(rows[1][9]))
	}
	w.check(t, 0, `^node01:1\n$`, `^$`, "command", "grep", "-c", "=", long)

	// Test "fleet command rerun".
	w.check(t, 2, `^hello\n$`, `^rerunning on node02 \(1\): echo hello; test`, "command", "rerun", failed, "--failed")
	w.check(t, 2, `node\[01,03\] \(2\)`, `rerunning on node\[01-03\] \(3\)`, "command", "rerun", failed)
	w.check(t, 0, `^hello\n$`, ``, "command", "rerun", failed, "--node", "node03")
	w.check(t, 0, `node02`, `^1 host would run it`, "command", "rerun", failed, "--failed", "--dry-run")
	w.check(t, 1, `^$`, `the command has not failed on any host`, "command", "rerun", id, "--failed")
	w.check(t, 1, `^$`, `the command was not sent to any of these hosts`, "command", "rerun", id, "--node", "node03")
	w.check(t, 0, `^[0-9a-f-]{36}\n$`, `rerunning on node\[01-02\] \(2\)`, "command", "rerun", id, "--detach")
	if again := strings.TrimSpace(w.stdout.String()); again == id {
		t.Error("rerun did not create a new command")
	}
}

// signalingWriter reports that it was written to.
type signalingWriter struct {
	io.Writer
	wrote chan struct{}
}

func (w *signalingWriter) Write(b []byte) (int, error) {
	select {
	case w.wrote <- struct{}{}:
	default:
	}
	return w.Writer.Write(b)
}

// follow runs a script on all hosts, and returns once the CLI shows live output. A host can
// start a script before the CLI watches it, so a marker file would appear too early.
func (w *world) follow(ctx context.Context, t *testing.T, script string) (exit chan int) {
	t.Helper()
	out := &signalingWriter{Writer: &w.stdout, wrote: make(chan struct{}, 1)}
	w.Out, exit = out, make(chan int, 1)
	go func() {
		exit <- execute(ctx, w.Env, []string{"fleet", "run", "--all", "--live", "--", "echo began; " + script})
	}()
	select {
	case <-out.wrote:
	case code := <-exit:
		t.Fatalf("exit %d without output: %s", code, w.stderr.String())
	}
	return exit
}

// Ctrl-C on a terminal prompts: Enter keeps waiting, and d detaches.
func TestInterruptOnATerminal(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := shortDir(t)
	w.InTTY, w.ErrTTY = true, true
	w.vars["TERM"] = "dumb" // disables the progress display
	begin := func(answer string) (interrupt func(), done chan int) {
		ctx, cancel := context.WithCancelCause(t.Context())
		w.stdin.Reset()
		w.stdin.WriteString(answer)
		w.stdout.Reset()
		w.stderr.Reset()
		w.NewSignalContext = func() (context.Context, context.CancelFunc) { return context.WithCancel(t.Context()) }
		done = w.follow(ctx, t, "while ! test -e "+dir+"/end; do sleep 0.1; done; echo over")
		return func() { cancel(cmdenv.Interrupted{Signal: os.Interrupt}) }, done
	}
	interrupt, done := begin("d\n")
	interrupt()
	if code := <-done; code != cmdenv.ExitFailed || !regexp.MustCompile(`(?s)1 with no result yet of 1: fleet command attach .*\n\[d\]etach.*continues on the hosts; reattach with: fleet command attach [0-9a-f-]{36}\n$`).MatchString(w.stderr.String()) {
		t.Errorf("detached: exit %d: %s", code, w.stderr.String())
	}
	interrupt, done = begin("\n")
	interrupt()
	if err := os.WriteFile(filepath.Join(dir, "end"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if code := <-done; code != cmdenv.ExitDone || !strings.Contains(w.stdout.String(), "over\n") || !strings.Contains(w.stderr.String(), "[d]etach") {
		t.Errorf("kept waiting: exit %d: %s%s", code, w.stdout.String(), w.stderr.String())
	}
	if err := os.Remove(filepath.Join(dir, "end")); err != nil {
		t.Fatal(err)
	}
	interrupt, done = begin("c\n")
	interrupt()
	if code := <-done; code != cmdenv.ExitSome || !strings.Contains(w.stderr.String(), "cancelled; waiting") ||
		!strings.Contains(w.stderr.String(), "1 Cancelled of 1") || !strings.Contains(w.stderr.String(), " --failed\n") {
		t.Errorf("cancelled: exit %d: %s%s", code, w.stdout.String(), w.stderr.String())
	}
	// SIGTERM does not prompt, because the terminal may be unattended.
	if remoterun.PromptOnInterrupt(w.Env, remoterun.NewAnswers("c"), cmdenv.Interrupted{Signal: syscall.SIGTERM}, &remoterun.Progress{}, nil) != nil {
		t.Error("SIGTERM caused a prompt")
	}
}

func TestCSVCell(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "text": "text", "=1+1": "'=1+1", "+cmd": "'+cmd", "-1": "-1", "-x": "'-x", "@SUM(A1)": "'@SUM(A1)", "  =x": "'  =x",
		"\t=x": "'\t'=x", "\tx": "'\tx", "a\n=b": "a\n'=b", "1e9": "1e9", "\x1b[31m": `\x1b[31m`, "\r=x": `\r=x`, "\n=x": "'\n'=x",
	} {
		if got := operator.CSVCell(in); got != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}

func TestFileName(t *testing.T) {
	for in, want := range map[string]string{
		"web1.example.org": "web1.example.org", "../../etc/passwd": "etc-passwd", ".hidden": "hidden", "a/b\\c": "a-b-c", "a\x00b": "a-b", "": "",
		"-rf": "rf", "NUL": "host-NUL", "con.x": "host-con.x", "é": "", strings.Repeat("x", 300): strings.Repeat("x", 200),
	} {
		if got := remoterun.FileName(in); got != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}

// On a terminal, running on more than 50 hosts requires confirmation, however they were selected.
func TestManyHostsRequireConfirmation(t *testing.T) {
	for _, c := range []struct {
		line   string
		tty    bool
		hosts  int
		answer string
		ok     bool
		asked  bool
	}{
		{"run -w web[1-50] -- x", true, 50, "n\n", true, false},
		{"run -w web[1-51] -- x", true, 51, "n\n", false, true},
		{"run --all -- x", true, 51, "y\n", true, true},
		{"run --all -- x", true, 5000, "\n", false, true},
		{"run --all -y -- x", true, 5000, "n\n", true, false},
		{"run --all -- x", false, 5000, "n\n", true, false},
	} {
		w := newWorld(t)
		w.InTTY = c.tty
		w.stdin.WriteString(c.answer)
		err := w.ConfirmMany(runContext(t, c.line), c.hosts)
		if (err == nil) != c.ok || strings.Contains(w.stderr.String(), fmt.Sprintf("Run on %d hosts? [y/N]", c.hosts)) != c.asked {
			t.Errorf("%s, %d hosts: %v, %q", c.line, c.hosts, err, w.stderr.String())
		}
	}
}

// The progress line is not redrawn for each of thousands of results.
func TestProgressIsRateLimited(t *testing.T) {
	var out bytes.Buffer
	p := &remoterun.Progress{W: &out, Began: testNow}
	a := remoterun.NewAnswers("c")
	for i := range 1000 {
		p.Show(a, testNow.Add(time.Duration(i)*time.Millisecond))
	}
	if n := strings.Count(out.String(), "\r"); n != 10 {
		t.Errorf("written %d times in a second, want 10", n)
	}
	p.Clear()
	p.Show(a, testNow.Add(1001*time.Millisecond)) // a cleared display is redrawn immediately
	if n := strings.Count(out.String(), "done"); n != 11 {
		t.Errorf("written %d times after it was cleared, want 11", n)
	}
}

// A rerun of a rollout omits any drain scripts, so a person must agree to that.
func TestRerunOfARolloutAsks(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	w.succeeds(t, "state", "put", "app", "--all", "--", "true")
	rollout := w.newest(t)

	w.InTTY = true
	w.stdin.WriteString("n\n")
	w.check(t, cmdenv.ExitFailed, ``, `(?s)fleet state run NAME.*Repeat only the document\? \[y/N\]`, "command", "rerun", rollout)

	if newest := w.newest(t); newest != rollout {
		t.Errorf("the command %s was sent although the answer was no", newest)
	}
}
