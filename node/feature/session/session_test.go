//go:build linux || darwin

package session

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == ChildCommand {
		if err := Child(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// host is a session that runs, and what came of it.
type host struct {
	client *ssh.Client
	kill   context.CancelCauseFunc
	served chan error

	mu     sync.Mutex
	events []string
	result Result // valid after end
}

func (h *host) seen() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Join(h.events, "\n")
}

// serve begins a session as the account that runs the test and connects to it.
func serve(t *testing.T, change func(*Config)) *host {
	t.Helper()
	return serveClient(t, "SSH-2.0-fleet", change)
}

// serveClient is serve for a client with the given version string.
func serveClient(t *testing.T, version string, change func(*Config)) *host {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		t.Fatal(err)
	}
	account, err := process.LookupUser("")
	if err != nil {
		t.Fatal(err)
	}
	account.Shell = "/bin/sh" // without what the tester's own reads first
	ctx, kill := context.WithCancelCause(t.Context())
	h := &host{kill: kill, served: make(chan error, 1)}
	var c Config
	c = Config{
		ID: "session-1", Account: account, HostKey: signer, Logger: slog.New(slog.DiscardHandler),
		Start: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			spec.Mark = fmt.Sprintf("test/%d/%s", os.Getpid(), t.Name())
			if !c.Account.Own {
				spec.User = c.Account.Name
			}
			return process.Run(ctx, spec)
		},
		Ended: func(r Result) { h.result = r },
		Event: func(line string) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.events = append(h.events, line)
		},
	}
	if change != nil {
		change(&c)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		conn, err := l.Accept()
		if err == nil {
			err = Serve(ctx, conn, c)
		}
		h.served <- err
	}()
	h.client, err = ssh.Dial("tcp", l.Addr().String(), &ssh.ClientConfig{User: "anybody", ClientVersion: version, HostKeyCallback: ssh.FixedHostKey(signer.PublicKey())})
	if err != nil {
		t.Fatal(err)
	}
	late := time.AfterFunc(20*time.Second, func() { _ = h.client.Close() })
	t.Cleanup(func() {
		late.Stop()
		_ = h.client.Close()
		<-h.served
	})
	return h
}

// end lets the client leave, and is what came of the session.
func (h *host) end() error {
	_ = h.client.Close()
	err := <-h.served
	h.served <- err
	return err
}

func (h *host) session(t *testing.T) *ssh.Session {
	t.Helper()
	s, err := h.client.NewSession()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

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
	_, _ = io.WriteString(in, "\x03") // what is typed before its effect is thrown away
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

// recordingOver is one that is not taken any more when it is set.
type recordingOver struct{ atomic.Bool }

func (r *recordingOver) Write(b []byte) (int, error) {
	if r.Load() {
		return 0, errors.New("over")
	}
	return len(b), nil
}

// A session that is dismissed says so to its user, and when it ends.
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
	until("fleet: this session ends in 1m0s: the agent on this host is restarting\r\n")
}
