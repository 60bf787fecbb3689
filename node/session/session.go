// Package session is what happens inside the connection of a session, on the host.
//
// The agent is an SSH server over a connection that was proved before: whoever
// speaks there is the operator of the session, and the account is decided. So
// every client of SSH works, and the host needs neither sshd nor keys of people.
//
// The agent carries bytes and records them; what the user asks for is done by
// children that run as the account: shells, commands, files, and the connections
// that he forwards. What the account may not do, a session cannot. The children
// are of one mark and control group, so limits hold for the session as a whole.
//
// A session that is hung up (its client left, or it was idle for too long) leaves
// what a login of ssh leaves: what ignores SIGHUP, as tmux does. One that is killed
// leaves nothing.
package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/process"
)

const (
	handshakePatience = 20 * time.Second

	// hangupPatience is how long a child may take to end after SIGHUP.
	hangupPatience = 5 * time.Second

	// killGrace is how long one may take after SIGTERM when a session is killed.
	killGrace = 2 * time.Second

	// tellPatience is how long the end of a session waits for its user to read why.
	tellPatience = time.Second

	// maxEvent is how long the line of an event gets, in bytes.
	maxEvent = 2048

	// maxChannels is how many shells, commands and forwarded connections a session
	// has at once: a browser behind a forward opens dozens.
	maxChannels = 256
)

// Config is what a session is.
type Config struct {
	ID      fleet.CommandID
	Account process.Account // that everything runs as

	// Start starts its children. It gives them their user, mark and control group.
	Start process.Starter

	HostKey ssh.Signer

	// Record gets the recording in clear: whole lines with each Write, which blocks
	// while they are not taken; then the user's output waits. An error ends the
	// session; one must come when ctx of Serve ends. Nil records nothing.
	Record io.Writer
	Title  string // of the recording: who, where, as whom and why

	// Event gets one short line for each command, file and forwarded address.
	Event func(line string)

	// Dismissed, once closed, hangs the session up after leaveIn, with a warning; nil
	// never does.
	Dismissed <-chan struct{}

	// Idle is how long a session may be without a byte either way, unless a command
	// without a terminal runs in it; Whole is how long it may be at all. 0 is for ever.
	// At the end of either it is hung up, after a warning.
	Idle, Whole time.Duration

	// RemoteForwarding permits "ssh -R", and AgentForwarding "ssh -A".
	RemoteForwarding, AgentForwarding bool

	// Ended, if not nil, is called once before Serve returns.
	Ended func(Result)

	Logger *slog.Logger
}

// session is one that runs.
type session struct {
	Config
	over     context.Context // of Serve: when it ends, so do all
	ctx      context.Context // of the children: when it ends, they are killed
	busy     sync.WaitGroup  // what serves the client
	children sync.WaitGroup
	places   chan struct{}           // of maxChannels
	fail     context.CancelCauseFunc // ends ctx of Serve, and so the session
	from, to net.Addr
	began    time.Time
	record   recorder
	numbers  atomic.Int64 // of channels
	last     atomic.Int64 // when a byte went either way: nanoseconds after began

	leaves  time.Time   // when it was dismissed; of watch alone
	refused atomic.Bool // a port of this host that the client wanted for itself, and it was not told why
	dialer  dialer

	mu        sync.Mutex            // guards all below
	channels  map[*channel]struct{} // those with a child
	forwarded map[string]bool       // addresses that were told of
}

// Serve serves a session until its client leaves, or ctx ends: then it is killed,
// and the user reads the cause. It returns when everything of it has ended. conn is
// closed then.
func Serve(ctx context.Context, conn net.Conn, c Config) error {
	defer conn.Close()
	server := &ssh.ServerConfig{
		Config:        ssh.Config{Ciphers: ciphers},
		NoClientAuth:  true, // the connection is proved, see the package comment
		ServerVersion: "SSH-2.0-fleet",
	}
	server.AddHostKey(c.HostKey)
	cut := context.AfterFunc(ctx, func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(handshakePatience)); err != nil {
		return fmt.Errorf("session: %w", err)
	}
	sc, channels, requests, err := ssh.NewServerConn(conn, server)
	if !cut() {
		return context.Cause(ctx)
	}
	if err != nil {
		return fmt.Errorf("session: the client did not speak SSH: %w", err)
	}
	defer sc.Close()
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return fmt.Errorf("session: %w", err)
	}

	life, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	s := &session{
		Config: c, over: ctx, ctx: life, fail: fail, places: make(chan struct{}, maxChannels), channels: map[*channel]struct{}{}, forwarded: map[string]bool{},
		from: conn.RemoteAddr(), to: conn.LocalAddr(), began: time.Now(), record: recorder{title: c.Title, w: c.Record},
	}
	s.active()
	s.busy.Go(func() { s.answer(requests) })
	s.busy.Go(func() { keepAlive(sc) })
	s.busy.Go(func() {
		for n := range channels {
			s.accept(n)
		}
	})
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.busy.Wait()
		s.dialer.close()
		s.children.Wait()
	}()
	if over := s.watch(ctx, ended); over != nil {
		s.tell(over.Error())
		_ = sc.Close() // which hangs up; it may have left
		err = over
	}
	select {
	case <-ended:
		return err
	case <-ctx.Done():
	}
	s.tell("this session was ended: " + context.Cause(ctx).Error())
	kill(context.Cause(ctx))
	s.awaitKilled()
	_ = sc.Close() // it may have left
	<-ended
	return context.Cause(ctx)
}

// awaitKilled waits until the children are gone and their last output has reached
// the user. One who reads nothing is not waited for.
func (s *session) awaitKilled() {
	late := time.After(killGrace + time.Second)
	s.mu.Lock()
	channels := slices.Collect(maps.Keys(s.channels))
	s.mu.Unlock()
	for _, c := range channels {
		select {
		case <-c.ended:
		case <-late:
			return
		}
	}
}

// tell writes a line to everybody who has a shell or a command in the session. It
// does not wait long for one who reads nothing.
func (s *session) tell(text string) {
	var told sync.WaitGroup
	s.mu.Lock()
	for c := range s.channels {
		told.Go(func() { c.say(text) })
	}
	s.mu.Unlock()
	all := make(chan struct{})
	go func() { // ends with the connection at the latest
		defer close(all)
		told.Wait()
	}()
	select {
	case <-all:
	case <-time.After(tellPatience):
	}
}

// ciphers are those that processors have instructions for. TLS is around them, so
// the fastest is good enough.
var ciphers = []string{"aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr", "aes256-ctr"}

// event tells of a thing of note, in the recording and outside of it.
func (s *session) event(line string) error {
	line = oneLine.Replace(line)
	if err := s.record.write(codeMark, line); err != nil {
		s.unrecorded(err)
		return err
	}
	if len(line) > maxEvent {
		line = fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(line[:maxEvent], ""), len(line))
	}
	s.Event(line)
	return nil
}

var oneLine = strings.NewReplacer("\n", `\n`, "\r", `\r`)

// unrecorded ends a session whose recording is not taken any more.
func (s *session) unrecorded(err error) { s.fail(fmt.Errorf("its recording cannot be kept: %w", err)) }

// answer answers what a client asks of the connection as a whole: nothing that a
// session has. There is no place to say why but the next shell or command.
func (s *session) answer(requests <-chan *ssh.Request) {
	for r := range requests {
		if r.Type == "tcpip-forward" || r.Type == "streamlocal-forward@openssh.com" {
			s.refused.Store(true)
		}
		if r.WantReply {
			_ = r.Reply(false, nil) // fails when the client has left
		}
	}
}

// accept begins a channel.
func (s *session) accept(n ssh.NewChannel) {
	select {
	case s.places <- struct{}{}:
	default:
		_ = n.Reject(ssh.ResourceShortage, fmt.Sprintf("a session has at most %d channels at once", maxChannels))
		return
	}
	serve := s.serveChannel
	switch n.ChannelType() {
	case "session":
	case "direct-tcpip", "direct-streamlocal@openssh.com":
		serve = s.serveForward
	default:
		<-s.places
		_ = n.Reject(ssh.UnknownChannelType, fmt.Sprintf("a session of fleet has no %.64q", n.ChannelType()))
		return
	}
	s.busy.Go(func() {
		defer func() { <-s.places }()
		if err := serve(n); err != nil && !errors.Is(err, io.EOF) {
			s.Logger.Debug("channel of a session", "command", s.ID, "err", err)
		}
	})
}
