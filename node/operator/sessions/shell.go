package sessions

// This file lets a front end run a shell in its own terminal emulator.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/targets"
	"fleet/node/protocol/sessionwire"
)

// ParseTarget splits [USER@]HOST. user is an account that was given separately, or empty.
func ParseTarget(word, user string) (host, account string, _ error) {
	host = word
	if i := strings.LastIndexByte(word, '@'); i >= 0 {
		if user != "" && user != word[:i] {
			return "", "", operator.Usagef("the user in %s conflicts with --user %s", word, user)
		}
		host, user = word[i+1:], word[:i]
		if user == "" {
			return "", "", operator.Usagef("missing user before the @ in %q", word)
		}
	}
	if host == "" {
		return "", "", operator.Usagef("missing host in %q", word)
	}
	return host, user, nil
}

// Accounts is targets.SessionAccounts for a host that is named as for Open.
func Accounts(ctx context.Context, api *client.Client, host string) ([]string, error) {
	node, err := findHost(ctx, api, host, false)
	if err != nil {
		return nil, err
	}
	return targets.SessionAccounts(ctx, api, node)
}

// Close hangs up. It limits the wait for the TLS shutdown, which blocks while the send buffer is full.
func (s *Session) Close() {
	ctx, closed := context.WithCancel(context.Background())
	go func() {
		defer closed()
		_ = s.Conn.Close() // the session is over
	}()
	sleep.For(ctx, 200*time.Millisecond)
}

// A Shell is a login shell in a UTF-8 xterm. Writes are sent as keyboard input. Its methods
// can block until the session is closed.
type Shell struct {
	io.Writer
	remote *ssh.Session
}

// StartShell starts a shell whose output is written to screen, which must allow concurrent
// calls. ctx and abort are as for Client.
func (s *Session) StartShell(ctx context.Context, abort func(error), columns, rows int, screen io.Writer) (*Shell, error) {
	conn, err := s.Client(ctx, abort)
	if err != nil {
		return nil, err
	}
	return Program{Terminal: true, Columns: columns, Rows: rows}.Start(conn, screen)
}

// A Program is a command for the account's shell, or by default the login shell itself.
type Program struct {
	Command       string
	Terminal      bool // without one, the program has no input
	Columns, Rows int
	Plain         bool // see sessionwire.PlainShellRequest
}

// Start is StartShell for any program, on a connection from Session.Client.
func (p Program) Start(conn *ssh.Client, screen io.Writer) (*Shell, error) {
	remote, err := conn.NewSession()
	if err != nil {
		return nil, Explain(fmt.Errorf("start the session: %w", err))
	}
	remote.Stdout, remote.Stderr = screen, screen
	keyboard, err := remote.StdinPipe()
	if err != nil {
		return nil, err
	}

	_ = remote.Setenv("LANG", "C.UTF-8") // best effort: the host may reject it
	if p.Terminal {
		if err := remote.RequestPty("xterm-256color", p.Rows, p.Columns, ssh.TerminalModes{ssh.IUTF8: 1}); err != nil {
			return nil, fmt.Errorf("request a terminal: %w", err)
		}
	}
	if p.Plain {
		_, _ = remote.SendRequest(sessionwire.PlainShellRequest, false, nil) // if the connection is lost, starting fails too
	}

	if p.Command == "" {
		err = remote.Shell()
	} else {
		err = remote.Start(p.Command)
	}
	if err != nil {
		return nil, fmt.Errorf("start the shell: %w", err)
	}

	if !p.Terminal {
		_ = keyboard.Close() // it fails only if the program has already exited
	}
	return &Shell{keyboard, remote}, nil
}

// Resize changes the size of the terminal.
func (s *Shell) Resize(columns, rows int) error { return s.remote.WindowChange(rows, columns) }

// Wait returns the exit code once all output has been written. After a signal, that is
// 128 plus its number.
func (s *Shell) Wait() (int, error) {
	err := s.remote.Wait()
	if exit, ok := errors.AsType[*ssh.ExitError](err); ok {
		return exit.ExitStatus(), nil
	}
	return 0, Explain(err)
}

// Explain rewords the errors of SSH that mean a refused login or a broken connection.
func Explain(err error) error {
	if refused, ok := errors.AsType[*ssh.OpenChannelError](err); ok && refused.Message != "" {
		return errors.New(refused.Message)
	}
	if errors.As(err, new(*ssh.ExitMissingError)) || errors.Is(err, net.ErrClosed) {
		return fleet.Errorf(fleet.Unavailable, "the session was disconnected")
	}
	return err
}

// Await reads a session until ready accepts it. It returns nil if that takes longer than
// limit, or if the caller cannot read the session.
func (r Reader) Await(ctx context.Context, id fleet.CommandID, limit time.Duration, ready func(*View) bool) *View {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	backoff := sleep.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}
	for backoff.Wait(ctx) {
		s, err := r.Find(ctx, string(id), true)
		if err == nil && ready(s) {
			return s
		}
		if fleet.KindOf(err) == fleet.Denied {
			break
		}
	}
	return nil
}
