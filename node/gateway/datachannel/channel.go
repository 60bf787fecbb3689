// Package datachannel is the server's end of Session Manager's data channel: a reliable byte
// stream to session-manager-plugin, over a series of WebSocket connections.
//
// These properties of the plugin determine the design:
//
//   - It discards output until it has set up the session. So Open repeats an empty message until
//     that is acknowledged. After that, only a broken connection loses messages, and an
//     acknowledgement also confirms all earlier ones.
//   - It does not acknowledge duplicates. So each new connection gets all unacknowledged output,
//     followed by a new empty message, whose acknowledgement replaces those that were lost.
//   - It stops reading for good if a message arrives while it sets up port forwarding. So in that
//     mode, the server sends nothing until the plugin does.
//   - It has no send window, and retransmits only ten messages per second. So input is slowed down
//     by not reading the connection, instead of by discarding messages.
package datachannel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/coder/websocket"
)

const (
	window     = 64       // unacknowledged messages of output
	maxInput   = 4 << 20  // bytes that Read has yet to return
	maxEarly   = 12 << 20 // bytes of input after a gap; the plugin keeps 10,000 messages
	maxReplies = 10_000   // unsent acknowledgements

	probeInterval = 20 * time.Millisecond
	closeTimeout  = time.Second

	// agentVersion makes the plugin use smux, without keepalives.
	agentVersion = "3.3.0.0"
)

// ErrTerminated means that the user has ended the session.
var ErrTerminated = errors.New("the client terminated the session")

// A State tells whether a channel has a connection. The values are SSM's session statuses.
type State string

// The states of a channel.
const (
	Connecting   State = "Connecting"
	Connected    State = "Connected"
	Disconnected State = "Disconnected"
)

// Size is the size of the user's terminal.
type Size struct{ Cols, Rows uint16 }

// LocalPortForwarding, as the property "type", makes the plugin listen on a port.
const LocalPortForwarding = "LocalPortForwarding"

// A Handshake tells the plugin what kind of session it has.
type Handshake struct {
	SessionType string
	Properties  map[string]string

	// Optional is set for shells and interactive commands, for which the SSM Agent has no handshake.
	Optional bool `json:"-"`
}

// Multiplexed reports whether the stream carries smux.
func (h Handshake) Multiplexed() bool { return h.Properties["type"] == LocalPortForwarding }

// A Channel is one session's stream. Its methods may be called concurrently.
type Channel struct {
	ctx     context.Context
	abort   context.CancelCauseFunc
	timeout time.Duration
	sizes   chan Size

	mu       sync.Mutex // guards the fields below
	changed  sync.Cond
	socket   *websocket.Conn // nil while there is none
	state    State
	deadline *time.Timer // runs while there is no socket
	accepted bool        // the plugin has answered the handshake
	typing   bool        // the client has sent a terminal's size or input
	open     bool        // Open has succeeded

	unacknowledged []message
	sent           int // number of unacknowledged messages sent on the current socket
	nextOutput     int64
	replies        []message
	farewell       *message // set by Finish

	input      bytes.Buffer
	nextInput  int64
	early      map[int64]message
	earlyBytes int
}

// New returns a channel that works until ctx ends. It calls abort, which must end ctx, if the client
// terminates the session, violates the protocol, or has no connection for timeout. The caller
// must call Finish.
func New(ctx context.Context, abort context.CancelCauseFunc, timeout time.Duration) *Channel {
	c := &Channel{
		ctx:     ctx,
		abort:   abort,
		timeout: timeout,
		sizes:   make(chan Size, 1),
		state:   Connecting,
		early:   map[int64]message{},
	}
	c.changed.L = &c.mu
	c.deadline = time.AfterFunc(timeout, func() { abort(fmt.Errorf("no client was connected for %s", c.timeout)) })
	return c
}

// State returns the state of the channel's connection.
func (c *Channel) State() State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Sizes delivers the newest size of the user's terminal.
func (c *Channel) Sizes() <-chan Size { return c.sizes }

// await waits until a condition holds or ctx ends. The caller holds mu.
func (c *Channel) await(ctx context.Context, condition func() bool) error {
	if ctx.Err() == nil && condition() {
		return nil
	}

	// A sync.Cond cannot wait for a context, so wake it when ctx ends.
	stop := context.AfterFunc(ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed.Broadcast()
	})
	defer stop()

	for ctx.Err() == nil {
		if condition() {
			return nil
		}
		c.changed.Wait()
	}
	return context.Cause(ctx)
}

func (c *Channel) drained() bool { return len(c.unacknowledged) == 0 }

// queue adds a message to the output. The caller holds mu.
func (c *Channel) queue(payloadType uint32, payload []byte) {
	m := newMessage(typeOutput, payloadType, payload)
	m.sequence = c.nextOutput
	c.nextOutput++
	c.unacknowledged = append(c.unacknowledged, m)
	c.changed.Broadcast()
}

// Open waits for the plugin and performs the handshake. It must precede Read and Write.
func (c *Channel) Open(h Handshake) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(c.ctx, func() bool { return c.socket != nil }); err != nil {
		return err
	}

	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(c.ctx, c.timeout, errors.New("the client did not complete the handshake"))
	defer cancel()
	c.queue(payloadHandshakeRequest, mustJSON(map[string]any{
		"AgentVersion":           agentVersion,
		"RequestedClientActions": []any{map[string]any{"ActionType": "SessionType", "ActionParameters": h}},
	}))
	// The plugin sends nothing before its answer. A client that does has no handshake, as SSM permits
	// for some types of session. Such a client acknowledges the messages below, but ignores them.
	if err := c.await(ctx, func() bool { return c.accepted || (c.typing && h.Optional) }); err != nil {
		return err
	}
	c.queue(payloadHandshakeComplete, mustJSON(map[string]any{"HandshakeTimeToComplete": time.Since(began)}))
	if err := c.await(ctx, c.drained); err != nil {
		return err
	}

	// Repeat an empty message until the plugin stops discarding output. During port forwarding
	// setup, that message would make it hang.
	if !h.Multiplexed() {
		c.queue(payloadData, nil)
	}
	for !c.drained() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		c.sent = 0 // makes transmit send it again
		c.changed.Broadcast()
		attempt, cancel := context.WithTimeout(ctx, probeInterval)
		_ = c.await(attempt, c.drained) // the loop checks both outcomes
		cancel()
	}
	c.open = true
	return nil
}

// Read returns the client's input.
func (c *Channel) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(c.ctx, func() bool { return c.input.Len() > 0 }); err != nil {
		return 0, err
	}
	c.changed.Broadcast()
	return c.input.Read(b)
}

// Write sends output. It blocks while the window is full.
func (c *Channel) Write(b []byte) (n int, _ error) {
	for part := range slices.Chunk(b, MaxPayload) {
		if err := c.send(payloadData, bytes.Clone(part)); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// ReportConnectError makes the plugin print that a forwarded connection has failed.
func (c *Channel) ReportConnectError() error { return c.send(payloadFlag, []byte(flagConnectError)) }

func (c *Channel) send(payloadType uint32, payload []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(c.ctx, func() bool { return len(c.unacknowledged) < window }); err != nil {
		return err
	}
	c.queue(payloadType, payload)
	return nil
}

// Finish waits until all output is acknowledged or the channel's context ends. It then makes the
// plugin print reason, which may be empty, and exit.
func (c *Channel) Finish(sessionID, reason string) {
	c.mu.Lock()
	_ = c.await(c.ctx, c.drained) // the channel ends either way
	m := newMessage(typeClosed, 0, nil)
	m.payload = mustJSON(map[string]any{
		"MessageType":   typeClosed,
		"MessageId":     m.id.String(),
		"SchemaVersion": 1,
		"SessionId":     sessionID,
		"Output":        reason,
	})
	c.farewell = &m
	c.changed.Broadcast()

	// Closing first could reset the connection before the plugin has read the message.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), closeTimeout)
	defer cancel()
	_ = c.await(ctx, func() bool { return c.socket == nil }) // on timeout, the socket is closed below
	c.deadline.Stop()
	socket := c.socket
	c.mu.Unlock()

	c.abort(nil)
	if socket != nil {
		_ = socket.CloseNow() // the session is over
	}
}
