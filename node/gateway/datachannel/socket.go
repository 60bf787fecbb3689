package datachannel

// This file connects a Channel to its client, AWS's session-manager-plugin. A channel outlives its
// WebSocket connections, so both sides number their messages, and keep them until the other side
// acknowledges them.
//
// Output waits in c.unacknowledged, whose first c.sent messages have been sent on the current
// connection. Input can arrive twice or out of order, and waits in c.early until its number is
// c.nextInput. Its acknowledgements are queued in c.replies. c.farewell is the final message, which
// is set once the session has ended.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/coder/websocket"
)

const (
	tokenTimeout   = 10 * time.Second
	maxBeforeToken = 16 // maximum number of messages skipped while waiting for the token

	actionSucceeded = 1 // an ActionStatus in the client's handshake response
)

// Serve serves a WebSocket request until its connection ends. If redeem accepts the client's
// token, the connection replaces the channel's previous one.
func (c *Channel) Serve(w http.ResponseWriter, r *http.Request, redeem func(token string) bool) {
	if _, fromBrowser := r.Header["Origin"]; fromBrowser {
		http.Error(w, "browsers cannot connect to sessions", http.StatusForbidden)
		return
	}
	socket, err := websocket.Accept(w, r, nil)
	if err != nil {
		return // Accept has responded
	}
	defer socket.CloseNow()
	socket.SetReadLimit(headerSize + MaxPayload)

	token, err := c.readToken(socket)
	if err != nil || !redeem(token) {
		_ = socket.Close(websocket.StatusPolicyViolation, "invalid or expired token") // the client may have left
		return
	}
	if !c.attach(socket) {
		return
	}

	// The connection outlives the channel's context, so that Finish can report why that ended.
	ctx := context.WithoutCancel(c.ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer c.detach(socket)
	writer.Go(func() { c.transmit(ctx, socket) })
	for {
		_, b, err := socket.Read(ctx)
		if err != nil {
			return
		}
		if err := c.receive(b); err != nil {
			c.abort(err) // keep reading: the connection must stay open for the message from Finish
		}
	}
}

// readToken reads the message with which a client authenticates a new connection.
func (c *Channel) readToken(socket *websocket.Conn) (string, error) {
	ctx, cancel := context.WithTimeout(c.ctx, tokenTimeout)
	defer cancel()

	for skipped := 0; ; skipped++ {
		kind, b, err := socket.Read(ctx)
		if err != nil {
			return "", err
		}
		// A reconnecting plugin can retransmit input before it sends the token. Skipping that input is
		// safe, because the plugin sends it again.
		if kind == websocket.MessageBinary && skipped < maxBeforeToken {
			continue
		}

		var hello struct{ TokenValue string }
		err = json.Unmarshal(b, &hello)
		return hello.TokenValue, err
	}
}

// attach makes socket the channel's connection, and closes the previous one. It returns false if
// the session cannot continue.
func (c *Channel) attach(socket *websocket.Conn) bool {
	c.mu.Lock()
	old := c.socket
	switch {
	case c.farewell != nil:
		// The session has already ended, so there is nothing to abort.
	case c.state != Connecting && !c.open:
		c.abort(errors.New("the connection broke during the handshake"))
	case len(c.unacknowledged) >= 2*window:
		// Writers stop at window, so the excess consists of the messages that each reconnection adds below.
		c.abort(errors.New("the client keeps reconnecting without acknowledging output"))
	default:
		c.deadline.Stop()
		c.socket = socket
		c.state = Connected
		c.sent = 0 // send all unacknowledged output again
		if !c.drained() {
			// The plugin does not acknowledge duplicates, so follow them with a new message.
			c.queue(payloadData, nil)
		}
		c.changed.Broadcast()
	}
	attached := c.socket == socket
	c.mu.Unlock()

	if attached && old != nil {
		_ = old.CloseNow() // it is probably broken already
	}
	return attached
}

// Disconnect closes the client's connection, if it has one. The channel then ends after its
// timeout, unless the client reconnects.
func (c *Channel) Disconnect() {
	c.mu.Lock()
	socket := c.socket
	c.mu.Unlock()

	if socket != nil {
		c.detach(socket)
	}
}

func (c *Channel) detach(socket *websocket.Conn) {
	_ = socket.CloseNow() // it may be closed already
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.socket != socket {
		return
	}
	c.socket = nil
	c.state = Disconnected
	if c.farewell == nil {
		c.deadline.Reset(c.timeout)
	}
	c.changed.Broadcast()
}

// transmit writes to a socket until it fails or is replaced, or the channel is finished.
func (c *Channel) transmit(ctx context.Context, socket *websocket.Conn) {
	for {
		batch, more := c.nextBatch(socket)
		for _, m := range batch {
			if socket.Write(ctx, websocket.MessageBinary, m.marshal()) != nil {
				c.detach(socket)
				return
			}
		}
		if !more {
			return
		}
	}
}

// nextBatch waits for messages to send on a socket, and marks them as sent. more is false if the
// batch ends the session, or the socket is no longer the channel's connection.
func (c *Channel) nextBatch(socket *websocket.Conn) (batch []message, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for c.socket == socket && c.nothingToSend() {
		c.changed.Wait()
	}
	if c.socket != socket {
		return nil, false
	}

	batch = c.replies
	batch = append(batch, c.unacknowledged[c.sent:]...)
	c.replies = nil
	c.sent = len(c.unacknowledged)
	if c.farewell != nil {
		return append(batch, *c.farewell), false
	}
	return batch, true
}

// nothingToSend reports whether no message is waiting to be sent. The caller holds mu.
func (c *Channel) nothingToSend() bool {
	return len(c.replies) == 0 && c.sent == len(c.unacknowledged) && c.farewell == nil
}

// receive processes one message from the client. An error ends the session.
func (c *Channel) receive(b []byte) error {
	m, err := parseMessage(b)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.changed.Broadcast()
	switch m.typ {
	case typeInput:
		return c.receiveInput(m)
	case typeAcknowledge:
		var ack acknowledgement
		if json.Unmarshal(m.payload, &ack) != nil {
			return errors.New("invalid acknowledgement")
		}
		// An acknowledgement also confirms all earlier messages. For an unknown one, n is 0.
		n := slices.IndexFunc(c.unacknowledged, func(m message) bool { return m.sequence == ack.Sequence }) + 1
		c.unacknowledged = slices.Delete(c.unacknowledged, 0, n)
		c.sent = max(c.sent-n, 0)
		return nil
	}
	return fmt.Errorf("unexpected message type %q", m.typ)
}

// receiveInput acknowledges input and puts it in order. The caller holds mu.
func (c *Channel) receiveInput(m message) error {
	if err := c.awaitRoom(); err != nil {
		return err
	}
	if m.payloadType == payloadHandshakeResponse && c.accepted {
		return nil // do not acknowledge the duplicate: a message during port forwarding setup makes the plugin hang
	}

	_, buffered := c.early[m.sequence]
	delivered := m.sequence < c.nextInput
	if !buffered && !delivered {
		// The next message is accepted even if the buffer is full, because only it can drain the buffer.
		if m.sequence > c.nextInput && c.earlyBytes >= maxEarly {
			return nil // the client retransmits it
		}
		c.early[m.sequence] = m
		c.earlyBytes += headerSize + len(m.payload)
	}
	if len(c.replies) < maxReplies { // if the queue is full, the client's retransmission is acknowledged instead
		c.replies = append(c.replies, m.acknowledgement())
	}
	return c.deliverInOrder()
}

// deliverInOrder delivers the buffered input up to the first gap. The caller holds mu.
func (c *Channel) deliverInOrder() error {
	for {
		next, found := c.early[c.nextInput]
		if !found {
			return nil
		}
		delete(c.early, c.nextInput)
		c.earlyBytes -= headerSize + len(next.payload)
		c.nextInput++
		if err := c.deliver(next); err != nil {
			return err
		}
	}
}

// awaitRoom waits until the input buffer has room. No acknowledgements are read meanwhile, so
// a program that is blocked on output would deadlock. awaitRoom fails after a timeout in that
// case.
func (c *Channel) awaitRoom() error {
	hasRoom := func() bool { return c.input.Len() < maxInput }
	for !hasRoom() {
		ctx, cancel := context.WithTimeout(c.ctx, c.timeout)
		err := c.await(ctx, hasRoom)
		cancel()
		if err != nil && len(c.unacknowledged) >= window {
			return fmt.Errorf("both input and output were blocked for %s", c.timeout)
		}
		if c.ctx.Err() != nil {
			return context.Cause(c.ctx)
		}
	}
	return nil
}

// deliver acts on the next message of input. The caller holds mu.
func (c *Channel) deliver(m message) error {
	switch m.payloadType {
	case payloadData:
		c.typing = true
		c.input.Write(m.payload)
	case payloadSize:
		c.typing = true
		var size Size
		if json.Unmarshal(m.payload, &size) != nil {
			return errors.New("invalid terminal size")
		}
		// Discard an unread size, so that the send cannot block.
		select {
		case <-c.sizes:
		default:
		}
		c.sizes <- size
	case payloadHandshakeResponse:
		var response struct{ ProcessedClientActions []struct{ ActionStatus int } }
		err := json.Unmarshal(m.payload, &response)
		actions := response.ProcessedClientActions
		if err != nil || len(actions) != 1 || actions[0].ActionStatus != actionSucceeded {
			return errors.New("the client does not support this type of session: upgrade session-manager-plugin")
		}
		c.accepted = true
	case payloadFlag:
		if string(m.payload) == flagTerminate {
			return ErrTerminated
		}
	default:
		return fmt.Errorf("unexpected payload type %d", m.payloadType)
	}
	return nil
}
