// Package session implements the host's side of a session.
//
// The agent runs an SSH server over a connection that is already authenticated as the
// session's operator, with a fixed account. Any SSH client works, and the host needs neither
// sshd nor authorized keys. fleet exec and fleet shell use a lighter protocol; see package sshframes.
//
// The agent only relays and records data. Shells, commands, files and forwarded connections
// belong to a login of the account (package login), so a session can do only what the account
// can.
//
// A session that is killed leaves no process behind. Every other ending is a hangup, which
// leaves what sshd would leave, such as tmux.
package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
	"fleet/node/protocol/sessioncast"
	"fleet/node/protocol/sessionwire"
	"fleet/node/system/login"
	"fleet/node/system/process"
)

const (
	handshakeTimeout = 20 * time.Second

	// flushTimeout is how long input may take to be delivered after its client has left.
	flushTimeout = 2 * time.Second

	// broadcastTimeout limits the wait for a client to read a notice, such as why its session ends.
	broadcastTimeout = time.Second

	// maxEvent is the length in bytes at which an event is truncated.
	maxEvent = 2048

	// maxChannels limits a session's concurrent shells, commands and forwarded connections. A
	// browser behind a forward opens dozens.
	maxChannels = 256
)

// Config configures a session.
type Config struct {
	ID      fleet.CommandID
	Account process.Account // the account that all processes run as

	// Start starts the login process, and sets its user, mark and cgroup.
	Start process.Starter

	HostKey  ssh.Signer
	ECDSAKey ssh.Signer // a second host key, or nil
	Framed   bool       // the client uses the framed protocol instead of SSH

	// Record receives the plaintext recording, in whole lines. While a Write blocks, the user's
	// output waits. An error ends the session, and a blocked Write must fail when Serve's context
	// ends. If Record is nil, nothing is recorded.
	Record io.Writer
	Title  string // the recording's title: host, account and reason

	// Transcript gets the output and events of the recording, but no input. It may be nil.
	Transcript *Transcript

	// Event gets one short line for each command, file and forwarded address.
	Event func(line string)

	// Command gets each command line that the client asks for, before it starts. It may be nil.
	Command func(line string)

	// Closing Dismissed warns the user, and hangs up after dismissGrace. It may be nil.
	Dismissed <-chan struct{}

	// Idle is the timeout without traffic in either direction; it does not apply while a command
	// runs without a terminal. MaxDuration limits the whole session. 0 means no limit. At either
	// limit the session is hung up, after a warning.
	Idle, MaxDuration time.Duration

	// Notices are shown before the first command.
	Notices []string

	// Warnings are shown once in each terminal. The channel may be nil.
	Warnings <-chan string

	// Tunnels, if set, are the only destinations of "ssh -L", and the session can do nothing else.
	Tunnels []string

	// RemoteForwarding permits "ssh -R", and AgentForwarding "ssh -A".
	RemoteForwarding, AgentForwarding bool

	// Ended, if not nil, is called once before Serve returns.
	Ended func(Result)

	Logger *slog.Logger
}

// session is the state of a running session.
type session struct {
	Config
	conn     ssh.Conn
	login    *login.Login
	over     context.Context         // canceled when the host ends the session, with the cause
	ctx      context.Context         // ends with the connection
	busy     sync.WaitGroup          // the goroutines that serve the client
	slots    chan struct{}           // semaphore for maxChannels
	fail     context.CancelCauseFunc // cancels over, which ends the session
	from, to net.Addr
	began    time.Time
	record   recorder
	numbers  atomic.Int64 // the last channel number assigned
	last     atomic.Int64 // time of the last traffic, in nanoseconds since began

	dismissedAt time.Time // used only by watchLimits

	agentSocket func() (string, error) // calls forwardAgent once

	mu        sync.Mutex            // guards all below
	channels  map[*channel]struct{} // channels that have a process
	forwarded map[string]bool       // addresses already reported in an event
	notices   []string              // for the next command to show
	result    Result
}

// Serve serves a session until its client leaves, a limit is reached or ctx ends. The
// user is shown the cause of ctx; see KillCause. Serve closes conn.
func Serve(ctx context.Context, conn net.Conn, c Config) error {
	defer conn.Close()
	s := &session{
		Config:    c,
		slots:     make(chan struct{}, maxChannels),
		channels:  map[*channel]struct{}{},
		forwarded: map[string]bool{},
		from:      conn.RemoteAddr(),
		to:        conn.LocalAddr(),
		began:     time.Now(),
		record:    recorder{title: c.Title, w: c.Record, transcript: c.Transcript},
		result:    Result{Ending: sessionwire.Closed, Code: -1},
	}

	channels, requests, err := s.handshake(ctx, conn)
	if err == nil {
		err = s.serve(ctx, channels, requests)
	}

	if err != nil {
		s.result.Ending = endingOf(err)
	}
	if c.Ended != nil {
		c.Ended(s.result)
	}
	return err
}

func (s *session) serve(ctx context.Context, channels <-chan ssh.NewChannel, requests <-chan *ssh.Request) error {
	s.over, s.fail = context.WithCancelCause(ctx)
	defer s.fail(nil)

	// The connection outlasts ctx, so that the user can be told why the session ends.
	var disconnected context.CancelFunc
	s.ctx, disconnected = context.WithCancel(context.WithoutCancel(ctx))

	s.agentSocket = sync.OnceValues(s.forwardAgent)
	if warning := s.login.Warning; warning != "" {
		s.Logger.Warn("login policy not fully applied", "command", s.ID, "err", warning)
		s.queueNotice(warning)
	}
	for _, notice := range s.Notices {
		s.queueNotice(notice)
	}

	s.resetIdleTimer()
	s.busy.Go(func() { s.serveGlobalRequests(requests) })
	s.busy.Go(s.keepAlive)
	s.busy.Go(func() {
		defer disconnected()
		for n := range channels {
			s.accept(n)
		}
	})

	if limit := s.watchLimits(s.over, s.ctx.Done()); limit != nil {
		s.fail(limit)
	}
	cause := cmp.Or(context.Cause(ctx), context.Cause(s.over))
	if cause != nil {
		s.broadcast(func(c *channel) { c.notifyEnd(cause) })
	}
	if endingOf(cause) == sessionwire.Killed {
		s.kill()
	}

	_ = s.conn.Close() // hangs up the commands; the client may have left
	disconnected()
	waitAtMost(&s.busy, flushTimeout) // hangups go through the login process, which may be stuck

	// A kill that arrives during the hangup must still end the detached processes.
	if late := context.Cause(ctx); endingOf(late) == sessionwire.Killed {
		cause = late
		s.login.Kill()
	}
	s.login.Close()
	s.busy.Wait()
	return cause
}

// kill ends all processes, and lets their last output and exit status reach the client.
func (s *session) kill() {
	s.broadcast(func(c *channel) { // errors mean that the process or the login has ended
		if runtime.GOOS != "linux" { // only on Linux does killing the login also kill its descendants
			_ = c.command.process.Signal("KILL")
		} else if c.terminal != nil { // interactive shells ignore SIGTERM
			_ = c.command.process.Signal("HUP")
		}
	})
	s.login.Kill()
	s.broadcast(func(c *channel) { <-c.closed })
}

// broadcast calls f for each channel that has a command, and waits for at most broadcastTimeout.
func (s *session) broadcast(f func(*channel)) {
	var wg sync.WaitGroup
	s.mu.Lock()
	for c := range s.channels {
		wg.Go(func() { f(c) })
	}
	s.mu.Unlock()
	waitAtMost(&wg, broadcastTimeout)
}

func waitAtMost(group *sync.WaitGroup, d time.Duration) {
	all := make(chan struct{})
	go func() { // ends with the connection at the latest
		defer close(all)
		group.Wait()
	}()
	select {
	case <-all:
	case <-time.After(d):
	}
}

// queueNotice keeps a message for the next command: the connection itself has no stderr.
func (s *session) queueNotice(text string) {
	const maxNotices = 8
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.notices) < maxNotices && !slices.Contains(s.notices, text) {
		s.notices = append(s.notices, text)
	}
}

func (s *session) takeNotices() (notices []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	notices = s.notices
	s.notices = nil
	return notices
}

func (s *session) setResult(r Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.result = r
}

// ciphers lists the hardware-accelerated ciphers. The connection is already inside TLS, so
// speed matters most.
var ciphers = []string{"aes128-gcm@openssh.com", "aes256-gcm@openssh.com", "aes128-ctr", "aes256-ctr"}

// recordEvent writes an audit event to the recording and to Config.Event.
func (s *session) recordEvent(line string) error {
	line = oneLine.Replace(line)
	if err := s.record.write(sessioncast.CodeMark, line); err != nil {
		s.failRecording(err)
		return err
	}

	if len(line) > maxEvent {
		line = fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(line[:maxEvent], ""), len(line))
	}
	s.Event(line)
	return nil
}

var oneLine = strings.NewReplacer("\n", `\n`, "\r", `\r`)

// failRecording ends the session because its recording has failed.
func (s *session) failRecording(err error) { s.fail(endError{err, sessionwire.RecordingFailed}) }

// accept starts serving a new channel.
func (s *session) accept(n ssh.NewChannel) {
	select {
	case s.slots <- struct{}{}:
	default:
		_ = n.Reject(ssh.ResourceShortage, fmt.Sprintf("a session can have at most %d open channels", maxChannels))
		return
	}

	serve := s.serveChannel
	switch n.ChannelType() {
	case "session":
		if len(s.Tunnels) > 0 {
			serve = s.rejectShell
		}
	case "direct-tcpip", "direct-streamlocal@openssh.com":
		serve = s.serveForward
	default:
		<-s.slots
		_ = n.Reject(ssh.UnknownChannelType, fmt.Sprintf("unsupported channel type %.64q", n.ChannelType()))
		return
	}

	s.busy.Go(func() {
		defer func() { <-s.slots }()
		if err := serve(n); err != nil && !errors.Is(err, io.EOF) {
			s.Logger.Debug("session channel failed", "command", s.ID, "err", err)
		}
	})
}
