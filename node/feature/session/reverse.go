package session

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/sleep"
)

// This file forwards connections from the host to the client: ssh -R and ssh -A.

// maxListeners is how many remote forwards a session can have.
const maxListeners = 100

// Payloads of SSH messages: the requests to listen, and the announcement of a socket's connection.
type (
	listenTCP struct {
		Host string
		Port uint32
	}
	listenSocket    struct{ Path string }
	forwardedSocket struct{ Path, Reserved string }
)

// remoteForwards are a session's listeners, by listenTCP or listenSocket.
type remoteForwards map[any][]net.Listener

func (f remoteForwards) cancel(key any) bool {
	listeners, ok := f[key]
	for _, l := range listeners {
		l.Close()
	}
	delete(f, key)
	return ok
}

// serveGlobalRequests serves the requests that concern the whole connection.
func (s *session) serveGlobalRequests(requests <-chan *ssh.Request) {
	forwards := remoteForwards{}
	for r := range requests {
		var tcp listenTCP
		var socket listenSocket
		ok := false
		switch r.Type {
		case "tcpip-forward", "streamlocal-forward@openssh.com":
			err := s.listen(forwards, r)
			if err == nil {
				continue // listen has replied
			}
			s.queueNotice(err.Error())
		case "cancel-tcpip-forward":
			ok = ssh.Unmarshal(r.Payload, &tcp) == nil && forwards.cancel(tcp)
		case "cancel-streamlocal-forward@openssh.com":
			ok = ssh.Unmarshal(r.Payload, &socket) == nil && forwards.cancel(socket)
		}
		_ = r.Reply(ok, nil) // the client may have left
	}

	for key := range forwards {
		forwards.cancel(key)
	}
}

// listen starts a remote forward and confirms the request.
func (s *session) listen(forwards remoteForwards, r *ssh.Request) error {
	switch {
	case len(s.Tunnels) > 0:
		return errors.New(s.tunnelsOnlyMessage())
	case !s.RemoteForwarding:
		return errors.New("remote forwarding is off on this host; to allow it, set sessions.remote-forwarding in its fleet.yaml")
	case len(forwards) >= maxListeners:
		return fmt.Errorf("a session can have at most %d remote forwards", maxListeners)
	}

	var tcp listenTCP
	if r.Type == "tcpip-forward" && ssh.Unmarshal(r.Payload, &tcp) == nil {
		return s.listenTCP(forwards, r, tcp)
	}

	var socket listenSocket
	if ssh.Unmarshal(r.Payload, &socket) != nil || socket.Path == "" {
		return errors.New("invalid request for remote forwarding")
	}

	l, err := s.login.Listen(s.ctx, "unix", socket.Path)
	if err != nil {
		return err
	}
	forwards.cancel(socket) // close any old listener: Listen succeeded, so its socket file was removed
	forwards[socket] = []net.Listener{l}
	if err := s.recordEvent("listen " + socket.Path); err != nil {
		return err
	}

	_ = r.Reply(true, nil) // the client may have left
	s.acceptFrom(l, "forwarded-streamlocal@openssh.com", func(net.Addr) []byte {
		return ssh.Marshal(forwardedSocket{Path: socket.Path})
	})
	return nil
}

// listenTCP listens on loopback, whatever address was asked for, as sshd does by default.
func (s *session) listenTCP(forwards remoteForwards, r *ssh.Request, want listenTCP) error {
	hosts := []string{"127.0.0.1", "::1"}
	if want.Host == hosts[0] || want.Host == hosts[1] {
		hosts = []string{want.Host}
	}

	var listeners []net.Listener
	var reply []byte // empty unless the client asked for any free port
	for i, host := range hosts {
		port := strconv.FormatUint(uint64(want.Port), 10)
		l, err := s.login.Listen(s.ctx, "tcp", net.JoinHostPort(host, port))
		if err != nil {
			if i == 0 {
				return err
			}
			break // the second address is optional, because the host may have no IPv6
		}
		listeners = append(listeners, l)

		// If the kernel chose the port, the second listener uses it too, and the reply reports it.
		if want.Port == 0 {
			_, want.Port = hostPort(l.Addr())
			reply = ssh.Marshal(struct{ Port uint32 }{want.Port})
		}
	}

	forwards[want] = listeners
	if err := s.recordEvent("listen " + listeners[0].Addr().String()); err != nil {
		return err
	}

	_ = r.Reply(true, reply) // the client may have left
	for _, l := range listeners {
		s.acceptFrom(l, "forwarded-tcpip", func(from net.Addr) []byte {
			origin, port := hostPort(from)
			return ssh.Marshal(forwardTCP{want.Host, want.Port, origin, port})
		})
	}
	return nil
}

func hostPort(a net.Addr) (string, uint32) {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return tcp.IP.String(), uint32(tcp.Port)
	}
	return "", 0
}

// forwardAgent returns the path of a socket that leads to the client's SSH agent.
func (s *session) forwardAgent() (string, error) {
	if !s.AgentForwarding {
		return "", errors.New("agent forwarding is off on this host; to allow it, set sessions.agent-forwarding in its fleet.yaml")
	}
	if err := s.recordEvent("agent forwarding"); err != nil {
		return "", err
	}

	l, err := s.login.Listen(s.ctx, "unix", "")
	if err != nil {
		return "", fmt.Errorf("agent forwarding: %w", err)
	}

	s.acceptFrom(l, "auth-agent@openssh.com", func(net.Addr) []byte { return nil })
	s.busy.Go(func() {
		<-s.ctx.Done()
		l.Close()
	})
	return l.Addr().String(), nil
}

// acceptFrom opens a channel to the client for each connection, until l is closed.
func (s *session) acceptFrom(l net.Listener, channelType string, payload func(from net.Addr) []byte) {
	s.busy.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				if errors.Is(err, net.ErrClosed) || !sleep.For(s.ctx, time.Second) {
					return
				}
				continue // out of descriptors, for example
			}

			s.slots <- struct{}{} // waits while the session has too many channels
			s.busy.Go(func() {
				defer func() { <-s.slots }()
				defer conn.Close()
				if ch, requests, err := s.conn.OpenChannel(channelType, payload(conn.RemoteAddr())); err == nil {
					s.relay(ch, requests, conn)
				}
			})
		}
	})
}
