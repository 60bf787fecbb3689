package session

import (
	"context"
	"fmt"
	"net"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/protocol/sessionwire"
	"fleet/node/protocol/sshframes"
	"fleet/node/system/login"
)

// isFleetClient recognizes fleet exec and fleet shell.
func isFleetClient(c ssh.ConnMetadata) bool {
	return string(c.ClientVersion()) == sessionwire.ClientVersion
}

// pendingLogin is a login that opens in the background.
type pendingLogin struct {
	done chan struct{}
	err  error // valid once done is closed
}

func (p *pendingLogin) wait() error {
	<-p.done
	return p.err
}

// startLogin sets s.login in the background.
func (s *session) startLogin(ctx context.Context) *pendingLogin {
	pending := &pendingLogin{done: make(chan struct{})}
	go func() {
		defer close(pending.done)
		from, _, _ := net.SplitHostPort(s.from.String()) // empty if it is not an IP address
		s.login, pending.err = login.Open(ctx, login.Config{
			Account: s.Account,
			From:    from,
			Start:   s.Start,
		})
	}()
	return pending
}

// negotiation is the result of setting up the protocol with a client.
type negotiation struct {
	channels <-chan ssh.NewChannel
	requests <-chan *ssh.Request

	protocolErr error
	loginErr    error // set only if the protocol got as far as waiting for the login
}

// handshake sets s.conn and s.login. The login runs during the key exchange.
func (s *session) handshake(ctx context.Context, conn net.Conn) (<-chan ssh.NewChannel, <-chan *ssh.Request, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	opening, abort := context.WithCancel(ctx)
	defer abort()
	pending := s.startLogin(opening)

	n := s.negotiate(conn, pending)
	if n.protocolErr == nil && n.loginErr == nil {
		return n.channels, n.requests, nil
	}
	if n.protocolErr == nil {
		n.rejectChannels(conn)
	}

	// The login may have succeeded although the handshake failed.
	abort()
	if pending.wait() == nil {
		s.login.Close()
	}

	switch {
	case ctx.Err() != nil:
		return nil, nil, context.Cause(ctx)
	case fleet.KindOf(n.loginErr) == fleet.Denied:
		return nil, nil, endError{n.loginErr, sessionwire.Denied}
	case n.loginErr != nil:
		return nil, nil, endError{n.loginErr, sessionwire.LoginLost}
	}
	return nil, nil, endError{fmt.Errorf("SSH handshake: %w", n.protocolErr), sessionwire.Disconnected}
}

// negotiate sets s.conn. Unless the protocol fails first, it waits for the login.
func (s *session) negotiate(conn net.Conn, pending *pendingLogin) *negotiation {
	n := &negotiation{}
	if s.Framed {
		s.conn, n.channels, n.requests = sshframes.NewServer(conn)
		n.loginErr = pending.wait()
		return n
	}

	server := &ssh.ServerConfig{
		Config:        ssh.Config{Ciphers: ciphers},
		ServerVersion: sessionwire.ServerVersion,
		NoClientAuth:  true, // the connection is already authenticated
		NoClientAuthCallback: func(c ssh.ConnMetadata) (*ssh.Permissions, error) {
			conn.SetDeadline(time.Time{}) // the login has its own timeout
			n.loginErr = pending.wait()
			if n.loginErr != nil && !isFleetClient(c) {
				return nil, &ssh.BannerError{Err: n.loginErr, Message: "fleet: " + n.loginErr.Error() + "\n"}
			}
			return nil, nil
		},
	}
	server.AddHostKey(s.HostKey)
	if s.ECDSAKey != nil {
		server.AddHostKey(s.ECDSAKey)
	}

	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	s.conn, n.channels, n.requests, n.protocolErr = ssh.NewServerConn(conn, server)
	return n
}

// rejectChannels reports a failed login to fleet's client, which shows no banners.
func (n *negotiation) rejectChannels(conn net.Conn) {
	conn.SetDeadline(time.Now().Add(handshakeTimeout))
	go ssh.DiscardRequests(n.requests)
	for ch := range n.channels {
		_ = ch.Reject(ssh.Prohibited, n.loginErr.Error()) // the client may have left
	}
}
