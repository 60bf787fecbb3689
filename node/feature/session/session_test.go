//go:build linux || darwin

package session

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/testcheck"
)

func TestCommand(t *testing.T) {
	h := serve(t, nil)
	s := h.session(t)
	var out, errs bytes.Buffer
	s.Stdin, s.Stdout, s.Stderr = strings.NewReader("from afar"), &out, &errs
	err := s.Run("cat; echo wrong >&2; exit 7")
	var exit *ssh.ExitError
	if !errors.As(err, &exit) || exit.ExitStatus() != 7 || out.String() != "from afar" || errs.String() != "wrong\n" {
		t.Fatalf("%v, stdout %q, stderr %q", err, out.String(), errs.String())
	}
	if got := h.seen(); got != "exec cat; echo wrong >&2; exit 7" {
		t.Errorf("events %q", got)
	}
}

// shell starts a login shell in a terminal; the user types into in.
func (h *host) shell(t *testing.T) (s *ssh.Session, in io.Writer, out *bufio.Reader) {
	t.Helper()
	s = h.session(t)
	testcheck.NoError(t, s.RequestPty("vt100", 30, 100, ssh.TerminalModes{ssh.ECHO: 0}))
	in, err := s.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	shown, err := s.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	testcheck.NoError(t, s.Shell())
	return s, in, bufio.NewReader(shown)
}

func TestTerminal(t *testing.T) {
	var cast bytes.Buffer
	h := serve(t, func(c *Config) { c.Record, c.Title = &cast, "anna as root on web1" })
	s, in, out := h.shell(t)
	until := func(want string) string {
		var seen strings.Builder
		for !strings.Contains(seen.String(), want) {
			b, err := out.ReadByte()
			if err != nil {
				t.Fatalf("%v after %q, want %q", err, seen.String(), want)
			}
			seen.WriteByte(b)
		}
		return seen.String()
	}
	_, _ = io.WriteString(in, "PS1='# '; stty size; echo $TERM-$FLEET_SESSION; tty\n")
	until("30 100\r\nvt100-session-1\r\n/dev/")
	testcheck.NoError(t, s.WindowChange(40, 120))
	// Input can overtake the window change, which has no reply.
	_, _ = io.WriteString(in, "while [ \"$(stty size)\" = '30 100' ]; do :; done; stty size\n")
	until("40 120\r\n")
	until("# ")
	_, _ = io.WriteString(in, "sh -c 'echo begun; exec sleep 100'\n")
	until("begun\r\n")
	_, _ = io.WriteString(in, "\x03") // input is discarded until Ctrl-C takes effect
	until("# ")
	_, _ = io.WriteString(in, "sleep 1 & exit 5\n")
	var exit *ssh.ExitError
	if err := s.Wait(); !errors.As(err, &exit) || exit.ExitStatus() != 5 {
		t.Errorf("the shell ended with %v", err)
	}
	for _, want := range []string{
		`{"version":2,"width":100,"height":30,`, `"title":"anna as root on web1","env":{"TERM":"vt100"}}`, `,"m","shell"]`, `30 100\r\n`, `,"r","120x40"]`,
	} {
		if !strings.Contains(cast.String(), want) {
			t.Errorf("the recording has no %s:\n%s", want, cast.String())
		}
	}
}

// recordingOver is a recording writer that fails once it is set.
type recordingOver struct{ atomic.Bool }

func (r *recordingOver) Write(b []byte) (int, error) {
	if r.Load() {
		return 0, errors.New("over")
	}
	return len(b), nil
}

// A dismissed session warns its user of when it will end.
func TestDismissed(t *testing.T) {
	dismissed := make(chan struct{})
	h := serve(t, func(c *Config) { c.Dismissed = dismissed })
	_, in, out := h.shell(t)
	until := func(want string) {
		t.Helper()
		for {
			line, err := out.ReadString('\n')
			if strings.HasSuffix(line, want) {
				return
			}
			if err != nil {
				t.Fatalf("%v, want %q", err, want)
			}
		}
	}
	_, _ = io.WriteString(in, "echo begun\n")
	until("begun\r\n")
	close(dismissed)
	until("fleet: this session ends in 1m0s: this host is about to reboot, or to restart its agent\r\n")
}
