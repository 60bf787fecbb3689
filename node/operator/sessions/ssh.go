package sessions

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/protocol/sessionwire"
	"fleet/node/protocol/sshframes"
)

// The client tolerates an outage for as long as the host does.
const (
	KeepaliveInterval = 10 * time.Second
	KeepaliveTimeout  = 90 * time.Second
)

// silenceWarning exceeds KeepaliveInterval, so that an idle host has time to reply.
const silenceWarning = 15 * time.Second

// Client starts SSH on the authenticated connection. Until ctx ends, it sends keepalives
// and calls abort if the host stops responding.
func (s *Session) Client(ctx context.Context, abort func(error)) (*ssh.Client, error) {
	watched := &watchedConn{Conn: s.Conn}
	if s.Silent != nil {
		go watched.reportSilence(ctx, s.Silent)
	}
	go func() {
		// Count intervals instead of elapsed time, so that suspending this machine does not cause a timeout.
		for sleep.For(ctx, KeepaliveInterval) && !watched.ended.Load() {
			silence := time.Duration(watched.silent.Add(1)) * KeepaliveInterval
			if silence > KeepaliveTimeout {
				abort(fleet.Errorf(fleet.Unavailable, "%s has not responded for %.0f seconds", s.Host, KeepaliveTimeout.Seconds()))
			}
		}
	}()

	conn, channels, requests, err := s.handshake(watched)
	if err != nil {
		return nil, fmt.Errorf("SSH handshake with the host: %w", err)
	}

	go func() {
		for sleep.For(ctx, KeepaliveInterval) {
			if _, _, err := conn.SendRequest("keepalive@openssh.com", true, nil); err != nil {
				return
			}
		}
	}()
	return ssh.NewClient(conn, channels, requests), nil
}

func (s *Session) handshake(conn net.Conn) (ssh.Conn, <-chan ssh.NewChannel, <-chan *ssh.Request, error) {
	if s.framed {
		c, channels, requests := sshframes.NewClient(conn)
		return c, channels, requests, nil
	}

	return ssh.NewClientConn(conn, s.Host, &ssh.ClientConfig{
		User:            s.User,
		HostKeyCallback: ssh.FixedHostKey(s.HostKey),
		ClientVersion:   sessionwire.ClientVersion,
		Config: ssh.Config{ // SSH runs inside TLS
			KeyExchanges: []string{ssh.KeyExchangeCurve25519},
			Ciphers:      []string{ssh.CipherAES128GCM},
		},
	})
}

// watchedConn treats any received byte as a sign of life: on a slow link, the reply to
// a keepalive can be queued behind megabytes of output.
type watchedConn struct {
	net.Conn
	silent atomic.Int64 // keepalive intervals since the last read
	quiet  atomic.Int64 // seconds since the last read, for reportSilence
	ended  atomic.Bool  // the connection is closed; buffered output may still be draining
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.silent.Store(0)
	c.quiet.Store(0)
	c.ended.Store(err != nil)
	return n, err
}

func (c *watchedConn) reportSilence(ctx context.Context, report func(bool)) {
	wasSilent := false
	for sleep.For(ctx, time.Second) {
		silence := time.Duration(c.quiet.Add(1)) * time.Second
		silent := silence > silenceWarning && !c.ended.Load()
		if silent != wasSilent {
			wasSilent = silent
			report(silent)
		}
	}
}

// KeepHostKey adds the host's key to a known_hosts file, unless it is there already.
// The line is appended in one write, because many clients may run at once.
func (s *Session) KeepHostKey(file, host string) error {
	line := fmt.Sprintf("%[1]s,[%[1]s]:* %[2]s", strings.ToLower(host), ssh.MarshalAuthorizedKey(s.HostKey))
	old, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if strings.Contains("\n"+string(old), "\n"+line) {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line)
	return errors.Join(err, f.Close())
}
