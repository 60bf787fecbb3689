package session

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/protocol/sshframes"
	"fleet/node/system/process"
)

// actAsShell does not return if a test started this binary as a shell.
var actAsShell = func() {}

func TestMain(m *testing.M) {
	actAsShell()
	if len(os.Args) == 3 && os.Args[1] == ChildCommand {
		if err := RunHelper(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// host is a running session and its results.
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

// serve starts a session as the account that runs the test, and connects to it.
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
	account.Shell = "/bin/sh" // avoid the startup files of the tester's shell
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
	if c.Framed {
		var conn net.Conn
		if conn, err = net.Dial("tcp", l.Addr().String()); err == nil {
			h.client = ssh.NewClient(sshframes.NewClient(conn))
		}
	} else {
		h.client, err = ssh.Dial("tcp", l.Addr().String(), &ssh.ClientConfig{User: "anybody", ClientVersion: version, HostKeyCallback: ssh.FixedHostKey(signer.PublicKey())})
	}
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

// end disconnects the client, and returns the error from Serve.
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
