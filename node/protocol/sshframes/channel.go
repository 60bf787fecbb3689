package sshframes

// This file implements the SSH library's channel interfaces on a framedConn, with flow control. Write
// blocks while Window bytes are outstanding. Read returns "credit" to the peer for the bytes that it
// has consumed, which lets the peer write more.

import (
	"encoding/binary"
	"io"

	"golang.org/x/crypto/ssh"
)

// framedChannel is an ssh.NewChannel and an ssh.Channel, or the channel's stderr.
type framedChannel struct {
	conn *framedConn
	kind byte
}

func (framedChannel) ChannelType() string      { return "session" }
func (framedChannel) ExtraData() []byte        { return nil }
func (ch framedChannel) Stderr() io.ReadWriter { return framedChannel{ch.conn, frameStderr} }
func (ch framedChannel) CloseWrite() error     { return ch.conn.send(frameEOF, nil) }
func (ch framedChannel) Close() error          { return ch.conn.send(frameClose, nil) }

func (ch framedChannel) Accept() (ssh.Channel, <-chan *ssh.Request, error) {
	_ = ch.conn.send(frameOpen, nil) // after a failure, the caller must still drain the requests
	return ch, ch.conn.requests, nil
}

func (ch framedChannel) Reject(_ ssh.RejectionReason, message string) error {
	go ssh.DiscardRequests(ch.conn.requests)
	return ch.conn.send(frameOpen, []byte(message))
}

// SendRequest assumes success. The host closes the channel if an essential request fails.
func (ch framedChannel) SendRequest(name string, _ bool, payload []byte) (bool, error) {
	return true, ch.conn.send(frameRequest, ssh.Marshal(requestFrame{name, string(payload)}))
}

func (ch framedChannel) Read(b []byte) (int, error) {
	c := ch.conn
	in := &c.in[ch.kind]

	c.mu.Lock()
	for in.Len() == 0 && !c.eof {
		c.changed.Wait()
	}
	n, err := in.Read(b)

	// Credit is returned in batches, so that small reads do not cost a frame each.
	const minCredit = Window / 8
	unread := c.in[frameData].Len() + c.in[frameStderr].Len()
	consumed := c.received - unread
	if consumed < minCredit {
		c.mu.Unlock()
		return n, err
	}
	c.received -= consumed
	c.mu.Unlock()

	// Ignore a failure, because buffered data must stay readable after the connection has ended.
	credit := binary.BigEndian.AppendUint32(nil, uint32(consumed))
	_ = c.send(frameCredit, credit)
	return n, err
}

// WriteTo makes io.Copy use a buffer that holds a whole frame.
func (ch framedChannel) WriteTo(w io.Writer) (int64, error) {
	// The wrapper hides this method, which io.CopyBuffer would otherwise call again.
	return io.CopyBuffer(w, struct{ io.Reader }{ch}, make([]byte, MaxFrame))
}

// reserveWindow waits until the window has room, and takes up to want bytes of it for one frame.
func (c *framedConn) reserveWindow(want int) (n int, closed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.sent == Window && !c.closed {
		c.changed.Wait()
	}
	n = min(want, Window-c.sent, MaxFrame)
	c.sent += n
	return n, c.closed
}

func (ch framedChannel) Write(b []byte) (written int, _ error) {
	c := ch.conn
	for written < len(b) {
		n, closed := c.reserveWindow(len(b) - written)
		if closed {
			return written, io.EOF
		}
		if err := c.send(ch.kind, b[written:written+n]); err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}
