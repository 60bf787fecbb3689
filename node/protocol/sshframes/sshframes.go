// Package sshframes carries one SSH session channel directly on the TLS connection, for
// fleet exec and fleet shell. It omits SSH's handshake and second layer of encryption, and
// its channel requests have no replies. Both ends implement the SSH library's interfaces,
// so all other code is shared with SSH.
//
// One goroutine reads all frames, so it must not wait for a slow consumer of data: pings and
// requests would be stuck behind it. It buffers the data instead, and flow control bounds that
// buffer. A sender may have at most Window bytes outstanding. As the receiver's application reads
// them, the receiver returns "credit" for them, which lets the sender continue.
package sshframes

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"

	"golang.org/x/crypto/ssh"

	"fleet/node/protocol/sessionwire"
)

// A frame is a kind byte, a 24-bit length and a payload.
const (
	frameData    = iota // stdin or stdout
	frameStderr         // counts against the same window
	frameCredit         // uint32: how many bytes the receiver has consumed
	frameRequest        // a channel request: its type and payload, as two SSH strings
	frameEOF            // end of the data
	frameClose          // the host has closed the channel; a client closes the connection instead
	frameOpen           // the host's first frame: empty, or the reason for a rejection
	framePing
	framePong
)

// The header is a big-endian uint32, with the kind in its top byte and the length below it.
const (
	headerSize = 4
	lengthBits = 24
	lengthMask = 1<<lengthBits - 1
)

// Limits, in bytes.
const (
	MaxFrame = 256 << 10
	Window   = 2 << 20 // limits unconsumed data, so that it never blocks other frames
)

type requestFrame struct{ Type, Payload string }

// framedConn is either end of the framed protocol, as an ssh.Conn.
type framedConn struct {
	net.Conn
	requests chan *ssh.Request
	opened   chan string   // the payload of frameOpen
	pings    chan struct{} // a ping that has yet to be answered
	pongs    chan struct{} // the answer for which SendRequest waits
	done     chan struct{} // closed when the connection ends

	writing sync.Mutex // guards out, and the order of frames
	out     []byte

	mu          sync.Mutex // guards all below
	changed     sync.Cond
	in          [2]bytes.Buffer // indexed by frameData and frameStderr
	sent        int             // bytes that the peer has not credited
	received    int             // bytes that this side has not credited
	eof, closed bool
}

// Values of the argument host of startFramed.
const (
	asClient = false
	asHost   = true
)

// NewClient is like ssh.NewClientConn, for a host that has agreed to the framed protocol.
func NewClient(conn net.Conn) (ssh.Conn, <-chan ssh.NewChannel, <-chan *ssh.Request) {
	return startFramed(conn, asClient)
}

// NewServer is like ssh.NewServerConn, for a client that has offered the framed protocol.
func NewServer(conn net.Conn) (ssh.Conn, <-chan ssh.NewChannel, <-chan *ssh.Request) {
	return startFramed(conn, asHost)
}

// IsOpen reports whether ch is a framed channel, and if so, whether it is still open.
func IsOpen(ch ssh.Channel) (open, framed bool) {
	c, framed := ch.(framedChannel)
	return framed && !c.conn.isClosed(), framed
}

func startFramed(conn net.Conn, host bool) (ssh.Conn, <-chan ssh.NewChannel, <-chan *ssh.Request) {
	c := &framedConn{
		Conn:     conn,
		requests: make(chan *ssh.Request, 16),
		opened:   make(chan string, 1),
		pings:    make(chan struct{}, 1),
		pongs:    make(chan struct{}, 1),
		done:     make(chan struct{}),
	}
	c.changed.L = &c.mu

	// Unlike in SSH, the client does not ask for the only channel, so the host starts with it. There
	// are no global requests, but the SSH library's callers expect a Go channel for them.
	channels := make(chan ssh.NewChannel, 1)
	global := make(chan *ssh.Request)
	if host {
		channels <- framedChannel{c, frameData}
	}

	go func() {
		_ = c.receive() // as with SSH, any error is a disconnect
		c.closeChannel()
		close(channels)
		close(global)
		close(c.pings)
		close(c.done)
		_ = c.Close() // may be closed already
	}()
	go func() { // receive must not wait for a write, or both ends could deadlock
		for range c.pings {
			_ = c.send(framePong, nil) // receive detects a lost connection
		}
	}()
	return c, channels, global
}

func (c *framedConn) send(kind byte, payload []byte) error {
	if len(payload) > MaxFrame {
		return fmt.Errorf("the request is longer than %d bytes", MaxFrame)
	}

	c.writing.Lock()
	defer c.writing.Unlock()
	header := uint32(kind)<<lengthBits | uint32(len(payload))
	c.out = binary.BigEndian.AppendUint32(c.out[:0], header)
	c.out = append(c.out, payload...)
	_, err := c.Write(c.out)
	return err
}

var errFrame = errors.New("invalid session frame")

// receive handles frames until the connection ends. Only its goroutine sets c.closed.
func (c *framedConn) receive() error {
	header := make([]byte, headerSize)
	var payload []byte // reused for each frame
	for {
		if _, err := io.ReadFull(c.Conn, header); err != nil {
			return err
		}
		kind := header[0]
		length := int(binary.BigEndian.Uint32(header) & lengthMask)
		if length > MaxFrame {
			return errFrame
		}
		payload = slices.Grow(payload[:0], length)[:length]
		if _, err := io.ReadFull(c.Conn, payload); err != nil {
			return err
		}

		switch kind {
		case frameRequest:
			var r requestFrame
			if err := ssh.Unmarshal(payload, &r); err != nil {
				return err
			}
			if !c.closed {
				c.requests <- &ssh.Request{Type: r.Type, Payload: []byte(r.Payload)}
			}
		case frameClose:
			c.closeChannel()
		case frameOpen:
			trySend(c.opened, string(payload))
		case framePing:
			trySend(c.pings, struct{}{})
		case framePong:
			trySend(c.pongs, struct{}{})
		default:
			if valid := c.receiveData(kind, payload); !valid {
				return errFrame
			}
		}
	}
}

// trySend sends v without blocking, and drops it if the channel is full.
func trySend[T any](to chan<- T, v T) {
	select {
	case to <- v:
	default:
	}
}

// receiveData handles the frames of the data streams, and reports whether the frame is valid.
func (c *framedConn) receiveData(kind byte, b []byte) bool {
	defer c.changed.Broadcast()
	c.mu.Lock()
	defer c.mu.Unlock()

	switch kind {
	case frameData, frameStderr:
		if c.received+len(b) > Window {
			return false
		}
		c.received += len(b)
		c.in[kind].Write(b)
	case frameCredit:
		if len(b) != 4 {
			return false
		}
		credit := binary.BigEndian.Uint32(b)
		if credit > uint32(c.sent) {
			return false
		}
		c.sent -= int(credit)
	case frameEOF:
		c.eof = true
	default:
		return false
	}
	return true
}

func (c *framedConn) closeChannel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		close(c.requests)
	}
	c.eof = true
	c.closed = true
	c.changed.Broadcast()
}

func (c *framedConn) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

func (*framedConn) User() string          { return "" }
func (*framedConn) SessionID() []byte     { return nil }
func (*framedConn) ClientVersion() []byte { return []byte(sessionwire.ClientVersion) }
func (*framedConn) ServerVersion() []byte { return []byte(sessionwire.ServerVersion) }

func (c *framedConn) Wait() error {
	<-c.done
	return io.EOF
}

// SendRequest treats every global request as a keepalive, and waits for the reply.
func (c *framedConn) SendRequest(string, bool, []byte) (bool, []byte, error) {
	if err := c.send(framePing, nil); err != nil {
		return false, nil, err
	}
	select {
	case <-c.pongs:
		return false, nil, nil
	case <-c.done:
		return false, nil, io.EOF
	}
}

// OpenChannel waits for the host to open the session channel. Call it only once.
func (c *framedConn) OpenChannel(kind string, _ []byte) (ssh.Channel, <-chan *ssh.Request, error) {
	if kind != "session" {
		return nil, nil, &ssh.OpenChannelError{Reason: ssh.UnknownChannelType}
	}
	select {
	case reason := <-c.opened:
		if reason != "" {
			return nil, nil, &ssh.OpenChannelError{Reason: ssh.Prohibited, Message: reason}
		}
		return framedChannel{c, frameData}, c.requests, nil
	case <-c.done:
		// If the host answered before it disconnected, prefer its answer.
		if len(c.opened) > 0 {
			return c.OpenChannel(kind, nil)
		}
		return nil, nil, io.EOF
	}
}
