package rpc

// A duplex connection (transport.Duplex) carries calls in both directions, so that a voter needs
// one connection for each host. The voter's calls are HTTP/2, as on a reverse connection. The
// host's calls travel between those bytes, in segments of their own.
//
// The goroutine that reads HTTP/2 also sorts the segments. A general multiplexer, or a second
// HTTP/2 session, would cost a voter several goroutines and buffers for each idle host.

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// segmentKind is the first byte of a segment. A call's number and the payload's length follow, as u32.
type segmentKind uint8

const (
	segmentHTTP   segmentKind = 1 // bytes of the HTTP/2 session
	segmentCall   segmentKind = 2 // a method's name, a zero byte and the request's frame
	segmentCancel segmentKind = 3
	segmentPart   segmentKind = 4 // part of a reply's frame
	segmentReply  segmentKind = 5 // the last part of a reply's frame
	segmentError  segmentKind = 6 // an error's frame
	segmentPing   segmentKind = 7 // sent by the host and echoed by the voter; its number is duplex.quiet in seconds
	segmentWake   segmentKind = 8 // sent by the voter on a quiet connection: see Link.Wake
)

const (
	segmentHeader = 9
	maxSegment    = 96 << 10

	// partSize keeps a large message from delaying the other direction's calls.
	partSize = 32<<10 - segmentHeader

	// duplexPing is how long a host waits before it sends a keepalive, measured from the start of
	// its last answered call or last ping. It exceeds the heartbeat interval, so pings are
	// normally unnecessary. Either side closes the connection after receiving nothing for
	// duplexSilence.
	duplexPing    = 18500 * time.Millisecond
	duplexSilence = duplexPing + pingTimeout
)

var errSegment = errors.New("invalid segment on a duplex connection")

// duplex is the HTTP/2 session's view of a duplex connection.
type duplex struct {
	net.Conn
	receive func(kind segmentKind, call uint32, payload []byte) error // must not block
	onClose func()

	writing chan struct{} // semaphore that serializes writes
	header  [segmentHeader]byte
	unread  int // bytes left in the current segmentHTTP

	quiet atomic.Int64 // time.Duration that is added to duplexPing and duplexSilence
	wakes atomic.Uint32
}

func newDuplex(conn net.Conn, receive func(segmentKind, uint32, []byte) error, onClose func()) *duplex {
	return &duplex{Conn: conn, receive: receive, onClose: onClose, writing: make(chan struct{}, 1)}
}

func (d *duplex) Read(p []byte) (int, error) {
	for d.unread == 0 {
		if err := d.readSegment(); err != nil {
			return 0, err
		}
	}
	n, err := d.Conn.Read(p[:min(len(p), d.unread)])
	d.unread -= n
	return n, err
}

func (d *duplex) readSegment() error {
	if err := d.Conn.SetReadDeadline(time.Now().Add(duplexSilence + d.quietFor())); err != nil {
		return err
	}
	if _, err := io.ReadFull(d.Conn, d.header[:]); err != nil {
		return err
	}

	kind := segmentKind(d.header[0])
	call := binary.BigEndian.Uint32(d.header[1:])
	size := binary.BigEndian.Uint32(d.header[5:])
	if size > maxSegment {
		return errSegment
	}
	if kind == segmentHTTP {
		// Read passes these bytes straight to the HTTP/2 session.
		d.unread = int(size)
		return nil
	}

	payload := make([]byte, size)
	if _, err := io.ReadFull(d.Conn, payload); err != nil {
		return err
	}
	return d.receive(kind, call, payload)
}

func (d *duplex) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, partSize) {
		if err := d.send(segmentHTTP, 0, part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// send writes one segment, and closes the connection if it cannot.
func (d *duplex) send(kind segmentKind, call uint32, payload []byte) error {
	d.writing <- struct{}{}
	defer func() { <-d.writing }()

	err := d.Conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err == nil {
		buf := segmentBuffers.Get().(*[]byte)
		defer segmentBuffers.Put(buf)
		*buf = appendSegment((*buf)[:0], kind, call, payload)
		_, err = d.Conn.Write(*buf)
	}
	if err != nil {
		return errors.Join(err, d.Close())
	}
	return d.Conn.SetWriteDeadline(time.Time{})
}

var segmentBuffers = sync.Pool{New: func() any { return new([]byte) }}

func appendSegment(b []byte, kind segmentKind, call uint32, payload []byte) []byte {
	b = append(b, byte(kind))
	b = binary.BigEndian.AppendUint32(b, call)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	return append(b, payload...)
}

// The deadlines of HTTP/2 are ignored: each segment has its own.
func (*duplex) SetDeadline(time.Time) error      { return nil }
func (*duplex) SetReadDeadline(time.Time) error  { return nil }
func (*duplex) SetWriteDeadline(time.Time) error { return nil }

func (d *duplex) Close() error {
	d.onClose()
	return d.Conn.Close()
}
