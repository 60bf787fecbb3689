package session

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/protocol/sessionwire"
)

func running(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// Every ending stops the shell and is reported. Only a kill ends a detached process,
// even one with no parent, session or environment to identify it by.
func TestEndings(t *testing.T) {
	for ending, message := range map[sessionwire.Ending]string{
		sessionwire.Killed:          "this session was ended: revoked",
		sessionwire.AgentStopped:    "this session has ended: stopping",
		sessionwire.RecordingFailed: "this session has ended: over",
		sessionwire.IdleTimeout:     "this session has ended: the idle timeout is 2s",
		sessionwire.TimeLimit:       "this session has ended: the time limit is 3s",
		sessionwire.LoginLost:       "this session has ended: its login process was killed on the host",
		sessionwire.Disconnected:    "",
		sessionwire.Closed:          "",
	} {
		t.Run(string(ending), func(t *testing.T) {
			t.Parallel()
			var recording recordingOver
			h := serve(t, func(c *Config) {
				c.Record = &recording
				c.Idle = map[sessionwire.Ending]time.Duration{sessionwire.IdleTimeout: 2 * time.Second}[ending]
				c.MaxDuration = map[sessionwire.Ending]time.Duration{sessionwire.TimeLimit: 3 * time.Second}[ending]
			})
			_, in, out := h.shell(t)
			fmt.Fprintln(in, `(env -i setsid sh -c 'echo; echo pids $0 $$; exec sleep 60' $$ &) | head -2`)
			var shell, detached int
			for detached == 0 {
				line, err := out.ReadString('\n')
				if err != nil {
					t.Fatal(err)
				}
				fmt.Sscanf(line, "pids %d %d", &shell, &detached)
			}
			switch ending {
			case sessionwire.Killed:
				h.kill(KillCause(errors.New("revoked")))
			case sessionwire.AgentStopped:
				h.kill(errors.New("stopping"))
			case sessionwire.RecordingFailed:
				recording.Store(true)
				fmt.Fprintln(in, "echo unrecorded")
			case sessionwire.LoginLost:
				fmt.Fprintln(in, "kill -9 $PPID")
			case sessionwire.Disconnected:
				h.client.Close()
			case sessionwire.Closed:
				fmt.Fprintln(in, "exit 3")
			}
			shown, _ := io.ReadAll(out)
			if message != "" && strings.Count(string(shown), "fleet: "+message+"\r\n") != 1 || strings.Contains(string(shown), "unrecorded") {
				t.Errorf("the user saw %q", shown)
			}
			if err := h.end(); (err != nil) != (message != "") || h.result.Ending != ending || (h.result.Code == 3) != (ending == sessionwire.Closed) {
				t.Errorf("result %+v, error %v", h.result, err)
			}
			eventually(t, "the shell to exit", func() bool { return !running(shell) })
			survived := running(detached)
			if survived {
				syscall.Kill(detached, syscall.SIGKILL)
			}
			if survived == (ending == sessionwire.Killed) {
				t.Errorf("the detached process survived: %t", survived)
			}
		})
	}
}

// A command must not take a lost session for the end of its input, and then use half a file.
func TestCutInputIsNotComplete(t *testing.T) {
	for name, cut := range map[string]func(*host, *recordingOver, io.Writer){
		"disconnect": func(h *host, _ *recordingOver, _ io.Writer) { h.client.Close() },
		"stop":       func(h *host, _ *recordingOver, _ io.Writer) { h.kill(errors.New("stopping")) },
		"unrecorded": func(_ *host, r *recordingOver, in io.Writer) { r.Store(true); fmt.Fprintln(in, "more") },
	} {
		for _, framed := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s-framed-%t", name, framed), func(t *testing.T) {
				t.Parallel()
				var recording recordingOver
				h := serve(t, func(c *Config) { c.Framed, c.Record = framed, &recording })
				s, dir := h.session(t), t.TempDir()
				in, err := s.StdinPipe()
				testcheck.NoError(t, err)
				testcheck.NoError(t, s.Start("cd "+dir+"; echo $$ $PPID >pids; cat >part && : >done"))
				fmt.Fprintln(in, "half")
				eventually(t, "the first half", func() bool { b, _ := os.ReadFile(dir + "/part"); return len(b) > 0 })
				pids, err := os.ReadFile(dir + "/pids")
				testcheck.NoError(t, err)
				var shell, login int
				fmt.Sscan(string(pids), &shell, &login)
				testcheck.NoError(t, syscall.Kill(login, syscall.SIGSTOP)) // the hangup is late
				eventually(t, "the login process to stop", func() bool {
					stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", login))
					return strings.Contains(string(stat), ") T ")
				})
				cut(h, &recording, in)
				time.Sleep(200 * time.Millisecond)
				testcheck.NoError(t, syscall.Kill(login, syscall.SIGCONT))
				eventually(t, "the shell to exit", func() bool { return !running(shell) })
				if _, err := os.Stat(dir + "/done"); err == nil {
					t.Error("the command saw the end of its input")
				}
			})
		}
	}
}
