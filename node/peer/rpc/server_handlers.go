package rpc

// This file registers and looks up the handlers of a Server. A unary method has one request and one
// response, while a stream has a header followed by raw data. Both are stored as a streamHandler, so
// that the same code serves them.

import (
	"context"
	"fmt"
	"io"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// streamHandler serves one call. head is the checked request frame, body is the data after it,
// and w receives the response.
type streamHandler func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error

// IgnorePeer adapts a handler that does not need the caller's identity.
func IgnorePeer[Req, Resp any](f func(context.Context, *Req) (*Resp, error)) func(context.Context, identity.Peer, *Req) (*Resp, error) {
	return func(ctx context.Context, _ identity.Peer, req *Req) (*Resp, error) { return f(ctx, req) }
}

// Handle sets the handler of one method. It panics if the method is not in the table or
// already has a handler. A method without a handler returns NotFound.
func (op Op[Req, Resp]) Handle(s *Server, f func(ctx context.Context, peer identity.Peer, req *Req) (*Resp, error)) {
	s.handle(op.Name, func(ctx context.Context, peer identity.Peer, head []byte) (any, error) {
		req := new(Req)
		if err := decodeBody(head, req); err != nil {
			return nil, err
		}
		return f(ctx, peer, req)
	})
}

// handle registers f as the handler of a unary method.
func (s *Server) handle(name string, f func(ctx context.Context, peer identity.Peer, head []byte) (any, error)) {
	m := s.mustBeUnhandled(name, unaryMethod)
	s.handlers[name] = func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error {
		if _, err := io.Copy(io.Discard, body); err != nil { // fails if any data follows the frame
			return err
		}
		resp, err := f(ctx, peer, head)
		if err != nil {
			return err
		}
		return writeUnaryResponse(w, m, resp)
	}
}

// writeUnaryResponse writes resp as one frame, unless it exceeds the method's limit.
func writeUnaryResponse(w io.Writer, m Method, resp any) error {
	// Reuse a buffer, because every host of a fleet downloads the same long responses.
	buf := segmentBuffers.Get().(*[]byte)
	defer segmentBuffers.Put(buf)
	frame, err := encodeFrameIn(*buf, resp)
	if err != nil {
		return err
	}
	if cap(frame) <= maxSegment {
		*buf = frame // a larger one is left to the garbage collector
	}

	if len(frame)-frameHeader > m.MaxResponse {
		return fmt.Errorf("%s response: %d bytes exceed the limit of %d", m.Name, len(frame)-frameHeader, m.MaxResponse)
	}
	_, err = w.Write(frame)
	return err
}

// Handle sets the handler of a stream. head is msgpack with a checked structure, body is the
// request data and fails beyond the method's limit, and w receives the response. After the
// first write, an error can only abort the stream, which the caller detects.
func (op StreamOp[Head]) Handle(s *Server, f func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error) {
	s.mustBeUnhandled(op.Name, streamMethod)
	s.handlers[op.Name] = f
}

// SetFallback sets a function that picks, for each call, the server for methods that have no
// handler here.
func (s *Server) SetFallback(fallback func(peer identity.Peer) (*Server, error)) {
	s.fallback = fallback
}

// handler returns the handler of a method, or nil.
func (s *Server) handler(name string) streamHandler {
	if h := s.handlers[name]; h != nil || s.fallback == nil {
		return h
	}
	return func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, w io.Writer) error {
		o, err := s.fallback(peer)
		if err != nil {
			return err
		}
		if o.handlers[name] == nil {
			return errNotServed(name)
		}
		return o.handlers[name](ctx, peer, head, body, w)
	}
}

func errNotServed(name string) error {
	return fleet.Errorf(fleet.NotFound, "this host does not serve %s", name)
}

// Values of the argument stream of mustBeUnhandled.
const (
	unaryMethod  = false
	streamMethod = true
)

// mustBeUnhandled returns a method of the table. It panics unless the method exists, is of the
// given type, and has no handler yet.
func (s *Server) mustBeUnhandled(name string, stream bool) Method {
	m, ok := s.table[name]
	switch {
	case !ok:
		panic("rpc: a handler for " + name + ", which is not in the table")
	case m.Stream != stream:
		panic("rpc: the handler of " + name + " does not match the method's type (unary or stream)")
	case s.handlers[name] != nil:
		panic("rpc: two handlers for " + name)
	}
	return m
}
