package rpc

// A voter calls a host in an HTTP/2 session, whose bytes travel in the segments of a duplex
// connection. A session needs more memory than the rest of the connection, and most hosts are
// rarely called. So the voter starts a session for a call, and ends it when it has been idle.
//
// The voter numbers its sessions from 1, and both ends put that number in each segmentHTTP. The host
// starts a session when it sees a higher number, and ends it when it gets an empty segment. Both
// ends discard segments that were still in transit when their session ended.
//
// Hosts up to release 0.4.0 have a single session for the life of the connection, and one that cannot
// be dialed gets its upgrade in it. They ignore the number, and always send 0. A voter therefore ends
// a session only if the host has repeated its number.

import (
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// unnumbered is the session number that releases up to 0.4.0 send.
const unnumbered = 0

// session is the net.Conn on which one HTTP/2 session runs.
type session struct {
	duplex *duplex
	number uint32

	// The connection's reader writes the session's bytes to feed, and HTTP/2 reads them from input.
	feed  *io.PipeWriter
	input *io.PipeReader

	// While holding is set, writes are collected in held. They are sent with the first write after
	// that. HTTP/2 serializes its writes.
	holding atomic.Bool
	held    []byte

	confirmed atomic.Bool // the host has repeated the number; used only on the voter
	ended     atomic.Bool
}

// startSession starts a session in place of the previous one. It fails if the connection is closed.
func (d *duplex) startSession(number uint32) (*session, error) {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	if d.closeCause != nil {
		return nil, d.closeCause
	}
	if d.session != nil {
		d.session.end(io.EOF)
	}

	input, feed := io.Pipe()
	d.session = &session{duplex: d, number: number, feed: feed, input: input}
	return d.session, nil
}

// lastSession returns the newest session, which may have ended, or nil.
func (d *duplex) lastSession() *session {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	return d.session
}

// forgetSession frees the memory of a session that the voter has ended.
func (d *duplex) forgetSession() {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	d.session = nil
}

// deliver passes received bytes to HTTP/2, and waits until it has read them.
func (s *session) deliver(payload []byte) {
	if len(payload) > 0 {
		_, _ = s.feed.Write(payload) // fails only if the session has ended, and then the bytes are obsolete
	}
}

// end ends the session on this side, and leaves the connection open. Read then returns cause.
func (s *session) end(cause error) {
	s.ended.Store(true)
	_ = s.feed.CloseWithError(cause) // always returns nil
}

func (s *session) Read(p []byte) (int, error) { return s.input.Read(p) }

func (s *session) Write(p []byte) (int, error) {
	if s.ended.Load() {
		return 0, net.ErrClosed
	}
	if s.holding.Load() {
		s.held = append(s.held, p...)
		return len(p), nil
	}

	data := p
	if s.held != nil {
		data = slices.Concat(s.held, p)
		s.held = nil
	}
	for part := range slices.Chunk(data, partSize) {
		if err := s.duplex.send(segmentHTTP, s.number, part); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// Close closes the whole connection, unless the session has already ended. HTTP/2 closes a running
// session only after a failure, or to shut down.
func (s *session) Close() error {
	if s.ended.Load() {
		return nil
	}
	return s.duplex.Close()
}

func (s *session) LocalAddr() net.Addr  { return s.duplex.conn.LocalAddr() }
func (s *session) RemoteAddr() net.Addr { return s.duplex.conn.RemoteAddr() }

// The deadlines of HTTP/2 are ignored: each segment has its own.
func (*session) SetDeadline(time.Time) error      { return nil }
func (*session) SetReadDeadline(time.Time) error  { return nil }
func (*session) SetWriteDeadline(time.Time) error { return nil }
