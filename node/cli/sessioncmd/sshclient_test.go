package sessioncmd

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/cli/cmdenv"
	"fleet/node/operator/sessions"
)

// lossyWriter discards everything once it is cut.
type lossyWriter struct {
	io.Writer
	cut atomic.Bool
}

func (w *lossyWriter) Write(b []byte) (int, error) {
	if w.cut.Load() {
		return len(b), nil
	}
	return w.Writer.Write(b)
}

// runAgainst runs a shell against an in-memory SSH server.
func runAgainst(t *testing.T, stdin io.Reader, serve func(ssh.NewChannel, *lossyWriter)) (code int, stderr string) {
	signer, err := ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if err != nil {
		t.Fatal(err)
	}
	local, a := net.Pipe()
	b, remote := net.Pipe()
	defer b.Close()
	link := &lossyWriter{Writer: a}
	go func() { _, _ = io.Copy(link, b) }()
	go func() { _, _ = io.Copy(b, a) }()
	go func() {
		config := &ssh.ServerConfig{NoClientAuth: true}
		config.AddHostKey(signer)
		conn, channels, requests, err := ssh.NewServerConn(remote, config)
		if err != nil || string(conn.ClientVersion()) != "SSH-2.0-fleet" {
			t.Errorf("handshake failed, or wrong client version: %v", err)
			return
		}
		go ssh.DiscardRequests(requests)
		serve(<-channels, link)
	}()
	var out bytes.Buffer
	env := &cmdenv.Env{In: stdin, Out: io.Discard, Err: &out, Getenv: func(string) string { return "" }}
	err = runRemote(t.Context(), env, &sessions.Session{Host: "web1", Conn: local, HostKey: signer.PublicKey()}, remoteProgram{})
	return env.Fail(reportSessionExit(t.Context(), env, err)), out.String()
}

func TestRejectedLogin(t *testing.T) {
	code, stderr := runAgainst(t, strings.NewReader(""), func(n ssh.NewChannel, _ *lossyWriter) { _ = n.Reject(ssh.Prohibited, "the account has expired") })
	if code != 255 || stderr != "error: the account has expired\n" {
		t.Errorf("exit %d, %q", code, stderr)
	}
}

func TestKeepaliveNoticesDeadHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut := time.Now().Add(time.Hour) // an idle session must stay open until the connection is cut
		code, stderr := runAgainst(t, strings.NewReader(""), func(_ ssh.NewChannel, link *lossyWriter) {
			time.Sleep(time.Until(cut))
			link.cut.Store(true)
		})
		if after := time.Since(cut); code != 255 || !strings.Contains(stderr, "web1 has not responded") || (after-sessions.KeepaliveTimeout).Abs() > sessions.KeepaliveInterval {
			t.Errorf("exit %d, %q, %s after the cut", code, stderr, after)
		}
	})
}

func TestUnreadableInput(t *testing.T) {
	for name, c := range map[string]struct {
		stdin  io.Reader
		stderr string
	}{
		"nohup": {iotest.ErrReader(syscall.EBADF), ""},
		"cut":   {io.MultiReader(strings.NewReader("half"), iotest.ErrReader(errors.New("disk failed"))), "error: read stdin: disk failed\n"},
	} {
		code, stderr := runAgainst(t, c.stdin, func(n ssh.NewChannel, _ *lossyWriter) {
			// The client may hang up at any point, so errors are ignored. Its result is checked below.
			ch, requests, _ := n.Accept()
			go func() {
				for r := range requests {
					_ = r.Reply(true, nil)
				}
			}()
			_, _ = io.Copy(io.Discard, ch)
			_, _ = ch.SendRequest("exit-status", false, make([]byte, 4))
			_ = ch.Close()
		})
		if stderr != c.stderr || (code == 0) != (c.stderr == "") {
			t.Errorf("%s: exit %d, %q", name, code, stderr)
		}
	}
}
