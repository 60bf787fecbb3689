package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/spec/policy"
)

// dialTimeout is how long a forwarded connection may take to open.
const dialTimeout = 20 * time.Second

// maxRemembered limits the set of forwarded addresses that is kept to avoid duplicate events.
const maxRemembered = 1000

// Payloads of requests to open a forwarded connection.
type (
	forwardTCP struct {
		Host       string
		Port       uint32
		Origin     string
		OriginPort uint32
	}
	forwardSocket struct {
		Path     string
		Reserved string
		Number   uint32
	}
)

// parseForwardTarget returns the destination of a forwarding request.
func parseForwardTarget(n ssh.NewChannel) (network, to string, err error) {
	if n.ChannelType() == "direct-tcpip" {
		var f forwardTCP
		err := ssh.Unmarshal(n.ExtraData(), &f)
		return "tcp", net.JoinHostPort(f.Host, strconv.FormatUint(uint64(f.Port), 10)), err
	}
	var f forwardSocket
	err = ssh.Unmarshal(n.ExtraData(), &f)
	return "unix", f.Path, err
}

// serveForward serves a local port forward. It dials as the session's account, so that the
// file permissions of Unix sockets apply.
func (s *session) serveForward(n ssh.NewChannel) error {
	network, to, err := parseForwardTarget(n)
	if err != nil {
		return n.Reject(ssh.ConnectionFailed, err.Error())
	}

	if len(s.Tunnels) > 0 && !slices.Contains(s.Tunnels, policy.CanonicalTunnel(to)) {
		recordErr := s.recordForward(to + " (denied)")
		return errors.Join(recordErr, n.Reject(ssh.Prohibited, s.tunnelsOnlyMessage()))
	}
	if err := s.recordForward(to); err != nil {
		return n.Reject(ssh.ConnectionFailed, err.Error())
	}

	ctx, cancel := context.WithTimeout(s.ctx, dialTimeout)
	defer cancel()
	conn, err := s.login.Dial(ctx, network, to)
	if err != nil {
		return n.Reject(ssh.ConnectionFailed, err.Error())
	}
	defer conn.Close()

	ch, requests, err := n.Accept()
	if err != nil {
		return err
	}
	s.relay(ch, requests, conn)
	return nil
}

func (s *session) tunnelsOnlyMessage() string {
	return "as " + s.Account.Name + ", your roles allow only tunnels to " + strings.Join(s.Tunnels, " or ")
}

// rejectShell answers a request for a shell, command or file transfer in a session for tunnels.
func (s *session) rejectShell(n ssh.NewChannel) error {
	recordErr := s.recordEvent("shell or command (denied)")
	reason := fmt.Sprintf("%s; use: ssh -N -L PORT:%s HOST", s.tunnelsOnlyMessage(), s.Tunnels[0])
	return errors.Join(recordErr, n.Reject(ssh.Prohibited, reason))
}

// relay copies both ways. Each direction ends on its own (RFC 4254, 5.3). When the
// client closes the channel, what it has sent is still delivered.
func (s *session) relay(ch ssh.Channel, requests <-chan *ssh.Request, conn net.Conn) {
	defer ch.Close()

	// A destination that does not read must not hold up the end of the session.
	stop := context.AfterFunc(s.ctx, func() { conn.SetWriteDeadline(time.Now().Add(flushTimeout)) })
	defer stop()
	s.busy.Go(func() {
		ssh.DiscardRequests(requests)         // until the channel is closed
		conn.SetReadDeadline(time.Unix(1, 0)) // interrupts the copy to the client
	})

	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		_, _ = io.Copy(conn, &input{s: s, from: ch}) // either side may have left
		if half, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite()
		}
	})

	_, _ = io.Copy(&output{s: s, record: discardRecord{}, to: ch}, conn)
	_ = ch.CloseWrite()
}

// discardRecord records nothing. Only the address of a forwarded connection is recorded.
type discardRecord struct{}

func (discardRecord) write([]byte) error { return nil }

// recordForward emits an event the first time that an address is forwarded.
func (s *session) recordForward(to string) error {
	s.mu.Lock()
	reported := s.forwarded[to]
	if !reported && len(s.forwarded) < maxRemembered {
		s.forwarded[to] = true
	}
	s.mu.Unlock()

	if reported {
		return nil
	}
	return s.recordEvent("forward " + to)
}
