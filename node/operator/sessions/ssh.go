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
	go s.abortOnSilence(ctx, watched, abort)

	conn, channels, requests, err := s.handshake(watched)
	if err != nil {
		return nil, fmt.Errorf("SSH handshake with the host: %w", err)
	}

	go sendKeepalives(ctx, conn)
	return ssh.NewClient(conn, channels, requests), nil
}

// abortOnSilence calls abort if nothing arrives for KeepaliveTimeout. It counts intervals instead
// of elapsed time, so that suspending this machine does not cause a timeout.
func (s *Session) abortOnSilence(ctx context.Context, conn *watchedConn, abort func(error)) {
	for sleep.For(ctx, KeepaliveInterval) && !conn.ended.Load() {
		silence := time.Duration(conn.silentIntervals.Add(1)) * KeepaliveInterval
		if silence > KeepaliveTimeout {
			abort(fleet.Errorf(fleet.Unavailable, "%s has not responded for %.0f seconds", s.Host, KeepaliveTimeout.Seconds()))
		}
	}
}

// sendKeepalives makes an idle host send something in every interval.
func sendKeepalives(ctx context.Context, conn ssh.Conn) {
	const wantReply = true
	for sleep.For(ctx, KeepaliveInterval) {
		if _, _, err := conn.SendRequest("keepalive@openssh.com", wantReply, nil); err != nil {
			return
		}
	}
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
	silentIntervals atomic.Int64 // since the last read; counted by abortOnSilence
	silentSeconds   atomic.Int64 // since the last read; counted by reportSilence
	ended           atomic.Bool  // the connection is closed; buffered output may still be draining
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.silentIntervals.Store(0)
	c.silentSeconds.Store(0)
	c.ended.Store(err != nil)
	return n, err
}

// reportSilence calls report when the host has been silent for silenceWarning, and when that ends.
func (c *watchedConn) reportSilence(ctx context.Context, report func(silent bool)) {
	wasSilent := false
	for sleep.For(ctx, time.Second) {
		silence := time.Duration(c.silentSeconds.Add(1)) * time.Second
		silent := silence > silenceWarning && !c.ended.Load()
		if silent != wasSilent {
			wasSilent = silent
			report(silent)
		}
	}
}

// KeepHostKey adds the host's keys to a known_hosts file, unless they are there already.
func (s *Session) KeepHostKey(file, host string) error {
	if err := addKnownHost(file, host, s.HostKey); err != nil || s.ecdsaKey == nil {
		return err
	}
	return addKnownHost(file, host, s.ecdsaKey)
}

// addKnownHost appends its line in one write, because many clients may run at once.
func addKnownHost(file, host string, key ssh.PublicKey) error {
	// The line covers the host on any port: "web1,[web1]:* ssh-ed25519 AAAA...\n".
	line := fmt.Sprintf("%[1]s,[%[1]s]:* %[2]s", strings.ToLower(host), ssh.MarshalAuthorizedKey(key))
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
