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
	for ending, message := range map[Ending]string{
		Killed:          "this session was ended: revoked",
		AgentStopped:    "this session has ended: stopping",
		RecordingFailed: "this session has ended: over",
		IdleTimeout:     "this session has ended: the idle timeout is 2s",
		TimeLimit:       "this session has ended: the time limit is 3s",
		LoginLost:       "this session has ended: its login process was killed on the host",
		Disconnected:    "",
		Closed:          "",
	} {
		t.Run(string(ending), func(t *testing.T) {
			t.Parallel()
			var recording recordingOver
			h := serve(t, func(c *Config) {
				c.Record = &recording
				c.Idle = map[Ending]time.Duration{IdleTimeout: 2 * time.Second}[ending]
				c.MaxDuration = map[Ending]time.Duration{TimeLimit: 3 * time.Second}[ending]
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
			case Killed:
				h.kill(Kill(errors.New("revoked")))
			case AgentStopped:
				h.kill(errors.New("stopping"))
			case RecordingFailed:
				recording.Store(true)
				fmt.Fprintln(in, "echo unrecorded")
			case LoginLost:
				fmt.Fprintln(in, "kill -9 $PPID")
			case Disconnected:
				h.client.Close()
			case Closed:
				fmt.Fprintln(in, "exit 3")
			}
			shown, _ := io.ReadAll(out)
			if message != "" && strings.Count(string(shown), "fleet: "+message+"\r\n") != 1 || strings.Contains(string(shown), "unrecorded") {
				t.Errorf("the user saw %q", shown)
			}
			if err := h.end(); (err != nil) != (message != "") || h.result.Ending != ending || (h.result.Code == 3) != (ending == Closed) {
				t.Errorf("result %+v, error %v", h.result, err)
			}
			eventually(t, "the shell to exit", func() bool { return !running(shell) })
			survived := running(detached)
			if survived {
				syscall.Kill(detached, syscall.SIGKILL)
			}
			if survived == (ending == Killed) {
				t.Errorf("the detached process survived: %t", survived)
			}
		})
	}
}
