package cli

import (
	"context"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
)

func TestLastIsNamed(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	w.succeeds(t, "run", "--all", "--detach", "--", "sleep 300")
	long := w.newest(t)
	w.succeeds(t, "run", "--all", "--", "echo quick")
	named := `"last" is command ` + w.newest(t)[:8] + ` \(Success, 1 host, \S+ ago\): echo quick\n`

	for _, line := range []string{
		"show last", "attach last", "output last node01", "grep quick last", "export last - -o json", "rerun last --dry-run",
	} {
		w.check(t, 0, ``, named, strings.Fields("command "+line)...)
	}
	w.check(t, 0, ``, `searching command \S+ \(.*\): echo quick`, "command", "grep", "quick")

	stillRunning := `nothing to cancel: .*\n.*still running:\n  ` + long[:8] + ` \(.*\): sleep 300\n.*fleet command cancel ` + long + `\n$`
	w.check(t, 0, `Success +1 +node01`, named+stillRunning, "command", "cancel", "last")

	w.check(t, 0, `Cancelled +1 +node01`, `^(waiting .*\n)?$`, "command", "cancel", long)
	w.check(t, 0, `Cancelled +1 +node01`, `^nothing to cancel: .*\n$`, "command", "cancel", long)

	w.succeeds(t, "exec", "node01", "--", "true")
	session := `"last" is session ` + w.newest(t)[:8] + ` on node01`
	w.check(t, 0, ``, session, "session", "show", "last")
	w.check(t, 0, ``, session, "session", "kill", "last")
}

func TestCommandLsHidesSessions(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	w.succeeds(t, "run", "--all", "--", "echo typed")
	w.succeeds(t, "exec", "node01", "--", "true")

	w.check(t, 0, `^.*COMMAND.*\n.*echo typed.*\n$`, `1 row .* --all`, "command", "ls", "--limit", "1")
	for _, flag := range []string{"--all", "--document=Fleet-Session", "--output=json"} {
		w.check(t, 0, `Fleet-Session`, `^$`, "command", "ls", flag)
	}
}

// A cueWriter calls a function once a text is written.
type cueWriter struct {
	io.Writer
	cue    string
	action func()
}

func (w cueWriter) Write(b []byte) (int, error) {
	if strings.Contains(string(b), w.cue) {
		w.action()
	}
	return w.Writer.Write(b)
}

// A second Ctrl-C, at the prompt, cancels the user's own command, but only detaches from one that they
// attached to. Either way, it prints all output of the hosts that have finished.
func TestSecondInterrupt(t *testing.T) {
	w, _ := startFleet(t, 2, 1)
	script := "test $FLEET_NODE_ID = " + w.id(t, "node01") + " || exec sleep 300; seq 30000"

	pressTwice := func(wantCode int, args ...string) {
		t.Helper()
		w.stdout.Reset()
		w.stderr.Reset()

		// The user types nothing. The timer only ends a failing test.
		keyboard, _ := io.Pipe()
		hangUp := sync.OnceFunc(func() { _ = keyboard.Close() })
		defer hangUp()
		giveUp := time.AfterFunc(time.Minute, hangUp)
		w.In = keyboard
		w.InTTY, w.ErrTTY = true, true

		ctrlC := cmdenv.Interrupted{Signal: os.Interrupt}
		first, pressFirst := context.WithCancelCause(t.Context())
		var pressAgain context.CancelCauseFunc
		w.NewSignalContext = func() (ctx context.Context, stop context.CancelFunc) {
			ctx, pressAgain = context.WithCancelCause(t.Context())
			return context.WithCancel(ctx)
		}
		w.Err = cueWriter{&w.stderr, "1 of 2 done, 1 running", func() { pressFirst(ctrlC) }}
		w.Err = cueWriter{w.Err, "[d]etach", func() { pressAgain(ctrlC) }}

		code := execute(first, w.Env, append([]string{"fleet"}, args...))
		if !giveUp.Stop() {
			t.Error("Ctrl-C did not end the prompt")
		}
		if code != wantCode || !strings.Contains(w.stdout.String(), "\n  30000\n") {
			t.Errorf("%q: exit %d with %d bytes of output: %s", args, code, w.stdout.Len(), w.stderr.String())
		}
	}

	pressTwice(cmdenv.ExitSome, "run", "--all", "--", script)
	w.check(t, 0, `node02 +mi-\S+ +Cancelled`, ``, "command", "show", "last")

	w.check(t, 0, ``, ``, "run", "--all", "--detach", "--", script)
	pressTwice(cmdenv.ExitFailed, "command", "attach", "last")
	w.check(t, 0, `node02 +mi-\S+ +InProgress`, ``, "command", "show", "last")
	w.check(t, 0, `Cancelled`, ``, "command", "cancel", "last")
}
