package console

// A stream is carried by a WebSocket, because browsers allow only six HTTP/1.1 connections per
// origin. Behind a proxy that does not pass WebSockets, the page polls instead.
//
// A stream survives the loss of its connection, because its state is in a socket (socket.go):
//
//   - Each side numbers the frames that it sends from 0, and keeps them until the other side
//     confirms them. A confirmation is the count of all frames received so far.
//   - Every connection starts with a hello from the page. It names the stream, and gives the number
//     of the page's next frame (First) and the count that the page has received (Received).
//   - The console then sends everything from Received on, and drops frames that it already has.

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/coder/websocket"

	"fleet/node/fleet"
	"fleet/node/operator"
)

const (
	subprotocol = "fleet"

	// heartbeatEvery keeps proxies from closing a quiet stream: haproxy waits 50 seconds by default.
	heartbeatEvery = 15 * time.Second

	// The console's own WebSocket close codes.
	closeResuming  = 4000 // the page will reconnect
	closeElsewhere = 4001 // the session is in another console
)

// A hello starts or resumes a stream. It is the first message of a WebSocket, and the body of a poll.
type hello struct {
	batch                   // the page's position in the stream, and in a poll its frames
	ID      string          // chosen by the page
	Request json.RawMessage // present until the console has answered
	acting                  // the user's time zone and lease

	// Only in a poll:
	Route string // a WebSocket has this in its URL
	Wait  bool   // delay the response until there are frames for the page
	Close bool   // end the stream
}

var errStreamLost = fleet.Errorf(fleet.Unavailable, "the connection to the console was interrupted for too long")

// findOrStartStream returns the socket of a stream, which it starts if necessary.
func (s *Server) findOrStartStream(ctx context.Context, login *session, route Route, h hello) (*socket, error) {
	login.mu.Lock()
	defer login.mu.Unlock()

	if sock := login.sockets[h.ID]; sock != nil {
		sock.touch()
		sock.confirm(h.Received)
		return sock, nil
	}
	if len(h.Request) == 0 || route.stream == nil {
		return nil, errStreamLost
	}

	// A shared console limits streams, because each one holds buffers and a client.
	if login.person != nil && !s.shared.openStreams.Acquire(login.person.name) {
		return nil, fleet.Errorf(fleet.Throttled, "you or the console have too many terminals and live views").
			WithHint("close some tabs or terminals")
	}

	// The stream outlives this request, so that the page can resume it on another connection.
	sock := newSocket(context.WithoutCancel(ctx))
	login.sockets[h.ID] = sock
	s.streams.Go(func() {
		s.runStream(login, route, h, sock)
		if login.person != nil {
			s.shared.openStreams.Release(login.person.name)
		}
		login.mu.Lock()
		defer login.mu.Unlock()
		delete(login.sockets, h.ID)
	})
	return sock, nil
}

// runStream runs the route's handler and queues the last frame, which has the handler's error. It
// returns when the socket is closed, normally because the page has confirmed that frame.
func (s *Server) runStream(login *session, route Route, h hello, sock *socket) {
	ctx, cancel := context.WithCancel(sock.ctx)
	defer cancel()

	// The socket outlives the session briefly, so that the page learns why it ended.
	stop := context.AfterFunc(login.ctx, func() {
		cancel()
		time.AfterFunc(time.Second, sock.close)
	})
	defer stop()

	ctx, u, err := h.resolve(ctx, s.userOf(login), route)
	if err == nil {
		err = u.serveStream(ctx, route, h.Request, sock)
	}
	if err != nil && s.hasEnded(ctx, login, err) {
		err = s.logins.whyEnded(login.key)
	}

	sock.finish(err)
	<-sock.ctx.Done()
}

func acceptSocket(w http.ResponseWriter, r *http.Request) (*websocket.Conn, error) {
	return websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{subprotocol}})
}

// serveSocket returns the handler for a route's WebSockets. It reads the hello, and then carries the
// stream's frames until the connection ends or a newer one replaces it.
func (s *Server) serveSocket(route Route) func(http.ResponseWriter, *http.Request, *session) {
	return func(w http.ResponseWriter, r *http.Request, login *session) {
		s.streams.Add(1)
		defer s.streams.Done()

		conn, err := acceptSocket(w, r)
		if err != nil {
			return // Accept has written the error response
		}
		defer conn.CloseNow() //nolint:errcheck // the connection is over

		conn.SetReadLimit(maxRequest)
		helloCtx, cancel := context.WithTimeout(r.Context(), readTimeout)
		defer cancel()
		_, body, err := conn.Read(helloCtx)
		if err != nil {
			return
		}

		h, err := decode[hello](body)
		if err != nil {
			refuseStream(helloCtx, conn, err)
			return
		}
		sock, err := s.findOrStartStream(r.Context(), login, route, h)
		if err != nil {
			refuseStream(helloCtx, conn, err)
			return
		}

		conn.SetReadLimit(terminalMessageSize) // terminals queue input messages, so keep each one small

		// Whichever direction ends first calls detach, which cancels ctx and so stops the other.
		ctx, detach := sock.attach()
		defer detach()
		s.streams.Go(func() {
			defer detach()
			readFrames(ctx, conn, sock, h.First)
		})
		writeFrames(ctx, conn, sock, h.Received)
	}
}

// refuseStream sends the page the reason why its stream cannot start, and closes the connection.
func refuseStream(ctx context.Context, conn *websocket.Conn, reason error) {
	if writeFrame(ctx, conn, lastFrame(reason)) == nil {
		_ = conn.Close(websocket.StatusNormalClosure, "") // the page has the reason
	}
}

func writeFrame(ctx context.Context, conn *websocket.Conn, f frame) error {
	if f.Text == "" {
		return conn.Write(ctx, websocket.MessageBinary, f.Bytes)
	}
	return conn.Write(ctx, websocket.MessageText, []byte(f.Text))
}

// readFrames delivers the page's frames. In both directions, a text message that is a number is not
// a frame: it confirms that many frames.
func readFrames(ctx context.Context, conn *websocket.Conn, sock *socket, next int64) {
	for {
		kind, b, err := conn.Read(ctx)
		if err != nil {
			// A lost connection has no close code. It leaves the stream open for the page to resume.
			const noCloseCode = -1
			code := websocket.CloseStatus(err)
			closedByPage := code != noCloseCode && code != closeResuming
			if closedByPage || errors.Is(err, websocket.ErrMessageTooBig) {
				sock.close()
			}
			return
		}

		f := frame{Bytes: b}
		if kind == websocket.MessageText {
			f = frame{Text: string(b)}
		}
		if count, err := strconv.ParseInt(f.Text, 10, 64); err == nil {
			sock.confirm(count)
			continue
		}

		sock.deliver(next, f)
		next++
	}
}

// writeFrames sends the socket's frames from number next on, and confirms those of the page. It
// returns when ctx ends or a write fails.
func writeFrames(ctx context.Context, conn *websocket.Conn, sock *socket, next int64) {
	heartbeat := time.NewTicker(heartbeatEvery)
	defer heartbeat.Stop()

	const unreported int64 = -1
	reported := unreported // the last count of received frames that was confirmed to the page
	for ctx.Err() == nil {
		b, changed := sock.pending(next)
		next = b.First + int64(len(b.Frames))
		if b.Received != reported {
			reported = b.Received
			b.Frames = append(b.Frames, frame{Text: strconv.FormatInt(b.Received, 10)})
		}

		for _, f := range b.Frames {
			if writeFrame(ctx, conn, f) != nil {
				return
			}
		}

		select {
		case <-changed:
		case <-heartbeat.C:
			reported = unreported // a repeated confirmation serves as the heartbeat
		case <-ctx.Done():
		}
		sock.touch()
	}
}

// poll exchanges the frames of a stream in an ordinary request.
func (s *Server) poll(routes map[string]Route) func(http.ResponseWriter, *http.Request, *session) {
	return func(w http.ResponseWriter, r *http.Request, login *session) {
		s.streams.Add(1)
		defer s.streams.Done()

		b, err := s.exchangeFrames(w, r, login, routes)
		if err != nil {
			writeProblem(w, err)
			return
		}
		writeJSON(w, http.StatusOK, b)
	}
}

// exchangeFrames delivers the frames of a poll, and returns those that the page has not received.
func (s *Server) exchangeFrames(w http.ResponseWriter, r *http.Request, login *session, routes map[string]Route) (b batch, _ error) {
	body, err := readBody(w, r, maxRequest)
	if err != nil {
		return b, err
	}
	h, err := decode[hello](body)
	if err != nil {
		return b, err
	}
	sock, err := s.findOrStartStream(r.Context(), login, routes[h.Route], h)
	if err != nil {
		return b, err
	}

	if h.Close {
		sock.close()
	}
	for i, f := range h.Frames {
		if len(f.Text)+len(f.Bytes) > terminalMessageSize {
			sock.close()
			return b, operator.Usagef("the page sent too large a message").WithHint("reload the page")
		}
		sock.deliver(h.First+int64(i), f)
	}

	if h.Wait {
		awaitFrames(sock, h.Received)
	}
	b, _ = sock.pending(h.Received)
	return b, nil
}

// awaitFrames waits until the socket has frames from a number on, or is closed. It gives up after
// heartbeatEvery, so that a poll is answered before a proxy closes the quiet request.
func awaitFrames(sock *socket, from int64) {
	timeout := time.After(heartbeatEvery)
	for {
		b, changed := sock.pending(from)
		if len(b.Frames) > 0 {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			return
		case <-sock.ctx.Done():
			return
		}
	}
}
