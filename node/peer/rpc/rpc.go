// Package rpc carries calls between the hosts of one fleet: HTTP/2 with msgpack bodies, over
// connections authenticated by node/transport.
//
// A call is POST /fleet/<Method>; each body is one frame {version 1 byte, length u32
// big-endian, msgpack}. The Methods table declares every method with its permitted callers,
// quota, size limits, per-peer concurrency and timeout. Nothing else is reachable, and the caller's
// role is checked before any of the body is read.
//
// Invariants:
//   - The caller's identity comes from its certificate, never from the body.
//   - A body is decoded only after its length and structure have been checked
//     (node/lib/wire).
//   - An error is either the peer's own, Unavailable (the call was not sent) or
//     Unknown (sent, but no response). A peer's error text is truncated and
//     escaped, and its underlying error is never sent.
//   - Every method is idempotent, through nonces, content addresses or journal
//     keys, so the client retries a call if its pooled connection was dead.
//
// The standard library's HTTP/2 is used instead of gRPC or a custom multiplexer because it
// provides flow control, cancellation and a single point of authentication, and is already in
// the binary. The exception is a host's calls to voters, which are sent as segments to save
// memory; see duplex.go.
package rpc

import (
	"bytes"
	"encoding/binary"
	"io"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// Version is the first byte of every frame.
const Version = 1

// frameHeader is the version byte and the length.
const frameHeader = 5

// pathPrefix precedes the method name in the URL.
const pathPrefix = "/fleet/"

// encodeFrame makes the frame of one value.
func encodeFrame(v any) ([]byte, error) { return encodeFrameIn(make([]byte, 0, 256), v) }

// encodeFrameIn is like encodeFrame, but overwrites buf if the frame fits into its capacity.
func encodeFrameIn(buf []byte, v any) ([]byte, error) {
	var header [frameHeader]byte
	buf = append(buf[:0], header[:]...)
	frame, err := wire.Append(buf, v)
	if err != nil {
		return nil, err
	}
	return fillHeader(frame), nil
}

// frameBytes puts the header before an encoded body.
func frameBytes(body []byte) []byte {
	return fillHeader(append(make([]byte, frameHeader, frameHeader+len(body)), body...))
}

// fillHeader fills in the first bytes of a frame.
func fillHeader(frame []byte) []byte {
	frame[0] = Version
	binary.BigEndian.PutUint32(frame[1:], uint32(len(frame)-frameHeader))
	return frame
}

// readFrame reads one frame with a body of at most max bytes, and checks the body's structure.
// It allocates memory as data arrives, rather than trusting the declared length.
func readFrame(r io.Reader, max int) ([]byte, error) {
	var head [frameHeader]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "frame header: %w", err)
	}
	if head[0] != Version {
		return nil, fleet.Errorf(fleet.Invalid, "unsupported frame version %d: this release supports version %d", head[0], Version)
	}
	n := binary.BigEndian.Uint32(head[1:])
	if int64(n) > int64(max) {
		return nil, fleet.Errorf(fleet.TooLarge, "frame of %d bytes is over the limit of %d", n, max)
	}
	body, err := readBody(r, int(n))
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "frame of %d bytes ended after %d: %w", n, len(body), err)
	}
	if err := wire.Check(body); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "frame of %d bytes: %w", n, err)
	}
	return body, nil
}

// readBody reads n bytes. It does not copy those that are in memory already.
func readBody(r io.Reader, n int) ([]byte, error) {
	if buf, ok := r.(*bytes.Buffer); ok && buf.Len() >= n {
		return buf.Next(n), nil
	}
	var buf bytes.Buffer
	buf.Grow(min(n, 32<<10) + bytes.MinRead)
	_, err := io.CopyN(&buf, r, int64(n))
	return buf.Bytes(), err
}

// decodeBody decodes a checked body into v, a pointer to a zero value, and calls its Validate
// method if it has one.
func decodeBody(body []byte, v any) error {
	if err := wire.Unmarshal(body, v); err != nil {
		return fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if c, ok := v.(interface{ Validate() error }); ok {
		return c.Validate()
	}
	return nil
}
