package console

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/coder/websocket"

	"fleet/node/fleet"
)

// Streams are WebSockets because browsers allow only six HTTP/1.1 connections per origin.
// The page sends the request as its first message.
const subprotocol = "fleet"

// A message is a text frame to the page. The last one has Error or Done.
type message struct {
	Event any      `json:",omitempty"`
	Error *problem `json:",omitempty"`
	Done  bool     `json:",omitempty"`
}

// A socket is the connection of one stream. Sending blocks while the page does not read.
type socket struct {
	ctx  context.Context // the socket's lifetime; its end closes the connection
	conn *websocket.Conn
}

func (s *socket) sendJSON(m message) error {
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return s.conn.Write(s.ctx, websocket.MessageText, b)
}

// Write sends a binary frame.
func (s *socket) Write(b []byte) (int, error) {
	if err := s.conn.Write(s.ctx, websocket.MessageBinary, b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// receive returns the next message of the page: bytes, or JSON text.
func (s *socket) receive() (b []byte, binary bool, _ error) {
	kind, b, err := s.conn.Read(s.ctx)
	return b, kind == websocket.MessageBinary, err
}

func (s *Server) serveStream(route Route) func(http.ResponseWriter, *http.Request, *session) {
	return func(w http.ResponseWriter, r *http.Request, in *session) {
		s.streams.Add(1)
		defer s.streams.Done()
		conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{subprotocol}})
		if err != nil {
			return // Accept has written the error response
		}
		defer conn.CloseNow() //nolint:errcheck // the stream is over
		conn.SetReadLimit(maxRequest)

		// The socket outlives the request briefly, so that the page learns why it ended.
		ctx := r.Context()
		lifetime, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, cancel) })()
		sock := &socket{lifetime, conn}

		silent := time.AfterFunc(readTimeout, cancel)
		body, _, err := sock.receive()
		silent.Stop()
		if err == nil {
			conn.SetReadLimit(terminalMessageSize) // terminals queue input messages, so keep each one small
			err = s.runStream(ctx, in, route, body, sock)
		}
		if err != nil && s.hasEnded(ctx, in, err) {
			err = s.logins.whyEnded(in.key)
		}
		if sock.sendJSON(message{Error: problemOf(err), Done: err == nil}) == nil {
			_ = conn.Close(websocket.StatusNormalClosure, "") // the page has the result
		}
	}
}

// runStream limits the streams of a shared console, because each one holds buffers and a client.
func (s *Server) runStream(ctx context.Context, in *session, route Route, body []byte, sock *socket) error {
	if in.person != nil {
		if !s.shared.openStreams.Acquire(in.person.name) {
			return fleet.Errorf(fleet.Throttled, "you or the console have too many terminals and live views").WithHint("close some tabs or terminals")
		}
		defer s.shared.openStreams.Release(in.person.name)
	}
	return s.userOf(in).serveStream(ctx, route, body, sock)
}
