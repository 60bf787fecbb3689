package session

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/protocol/sessionwire"
	"fleet/node/protocol/sshframes"
	"fleet/node/system/login"
)

// isFleetClient recognizes fleet exec and fleet shell. Earlier releases send the SSH
// library's default version.
func isFleetClient(c ssh.ConnMetadata) bool {
	version := string(c.ClientVersion())
	return version == sessionwire.ClientVersion || version == "SSH-2.0-Go"
}

// handshake sets s.conn and s.login. The login runs during the key exchange.
func (s *session) handshake(
	ctx context.Context, conn net.Conn,
) (channels <-chan ssh.NewChannel, requests <-chan *ssh.Request, err error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	opening, abort := context.WithCancel(ctx)
	defer abort()
	var opened sync.WaitGroup
	var loginErr error // valid after opened.Wait
	opened.Go(func() {
		from, _, _ := net.SplitHostPort(s.from.String()) // empty if it is not an IP address
		s.login, loginErr = login.Open(opening, login.Config{
			Account: s.Account,
			From:    from,
			Start:   s.Start,
			Args:    []string{ChildCommand, childLogin},
		})
	})

	var rejected error // loginErr, if the handshake got as far as waiting for the login
	server := &ssh.ServerConfig{
		Config:        ssh.Config{Ciphers: ciphers},
		ServerVersion: sessionwire.ServerVersion,
		NoClientAuth:  true, // the connection is already authenticated
		NoClientAuthCallback: func(c ssh.ConnMetadata) (*ssh.Permissions, error) {
			conn.SetDeadline(time.Time{}) // the login has its own timeout
			opened.Wait()
			rejected = loginErr
			if rejected != nil && !isFleetClient(c) {
				return nil, &ssh.BannerError{Err: rejected, Message: "fleet: " + rejected.Error() + "\n"}
			}
			return nil, nil
		},
	}
	server.AddHostKey(s.HostKey)

	if s.Framed {
		s.conn, channels, requests = sshframes.NewServer(conn)
		opened.Wait()
		rejected = loginErr
	} else {
		conn.SetDeadline(time.Now().Add(handshakeTimeout))
		s.conn, channels, requests, err = ssh.NewServerConn(conn, server)
	}
	if err == nil && rejected == nil {
		return channels, requests, nil
	}

	if err == nil { // fleet's client shows no banners, so send the reason in a channel rejection
		conn.SetDeadline(time.Now().Add(handshakeTimeout))
		go ssh.DiscardRequests(requests)
		for n := range channels {
			_ = n.Reject(ssh.Prohibited, rejected.Error()) // the client may have left
		}
	}

	// The login may have succeeded although the handshake failed.
	abort()
	opened.Wait()
	if loginErr == nil {
		s.login.Close()
	}

	switch {
	case ctx.Err() != nil:
		return nil, nil, context.Cause(ctx)
	case fleet.KindOf(rejected) == fleet.Denied:
		return nil, nil, endError{rejected, sessionwire.Denied}
	case rejected != nil:
		return nil, nil, endError{rejected, sessionwire.LoginLost}
	}
	return nil, nil, endError{fmt.Errorf("SSH handshake: %w", err), sessionwire.Disconnected}
}
