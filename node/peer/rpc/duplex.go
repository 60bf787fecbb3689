package rpc

// A duplex connection (transport.Duplex) carries calls in both directions, so that a voter needs
// one connection for each host. Its messages are called segments. The host's calls have segments of
// their own (duplex_host.go and duplex_voter.go). The voter's calls are HTTP/2,
// and other segments carry those bytes (duplex_session.go).
//
// An idle connection has one goroutine, and no buffers besides those of TLS. A general multiplexer
// would cost a voter several of both for each host.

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
	segmentHTTP   segmentKind = 1 // bytes of an HTTP/2 session; its number is the session's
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

// duplex reads and writes the segments at one end of a duplex connection.
type duplex struct {
	conn net.Conn

	// receive acts on a segment. It must not retain the payload of a segmentHTTP.
	receive func(kind segmentKind, number uint32, payload []byte) error
	onClose func() // called once

	writing chan struct{} // semaphore that serializes writes
	header  [segmentHeader]byte

	quiet        atomic.Int64 // time.Duration that is added to duplexPing and duplexSilence
	wakes        atomic.Uint32
	received     atomic.Uint64 // the number of segments read
	opened       time.Time
	acknowledged atomic.Int64 // the time that Link.Check last found, as a time.Duration since opened

	stateMu    sync.Mutex // guards what follows
	session    *session   // the newest one, or nil
	closeCause error      // nil while the connection is open
}

func newDuplex(conn net.Conn, receive func(segmentKind, uint32, []byte) error, onClose func()) *duplex {
	return &duplex{conn: conn, receive: receive, onClose: onClose, writing: make(chan struct{}, 1), opened: time.Now()}
}

// keepReading reads segments until the connection fails or is closed.
//
// It continues in a new goroutine instead of looping. Handling a segment can double a goroutine's
// stack, and the runtime would not shrink that again while the goroutine waits inside crypto/tls.
func (d *duplex) keepReading() {
	if err := d.readSegment(); err != nil {
		_ = d.closeBecause(err) // the connection has already failed
		return
	}
	go d.keepReading()
}

func (d *duplex) readSegment() error {
	if err := d.conn.SetReadDeadline(time.Now().Add(duplexSilence + d.quietFor())); err != nil {
		return err
	}
	if _, err := io.ReadFull(d.conn, d.header[:]); err != nil {
		return err
	}

	kind := segmentKind(d.header[0])
	number := binary.BigEndian.Uint32(d.header[1:])
	size := binary.BigEndian.Uint32(d.header[5:])
	if size > maxSegment {
		return errSegment
	}

	var payload []byte
	if kind == segmentHTTP {
		// These can carry bulk data, so their buffers are reused.
		buf := segmentBuffers.Get().(*[]byte)
		defer segmentBuffers.Put(buf)
		*buf = slices.Grow((*buf)[:0], int(size))
		payload = (*buf)[:size]
	} else {
		payload = make([]byte, size)
	}
	if _, err := io.ReadFull(d.conn, payload); err != nil {
		return err
	}

	d.received.Add(1)
	return d.receive(kind, number, payload)
}

// send writes one segment, and closes the connection if it cannot.
func (d *duplex) send(kind segmentKind, call uint32, payload []byte) error {
	d.writing <- struct{}{}
	defer func() { <-d.writing }()

	err := d.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if err == nil {
		buf := segmentBuffers.Get().(*[]byte)
		defer segmentBuffers.Put(buf)
		*buf = appendSegment((*buf)[:0], kind, call, payload)
		_, err = d.conn.Write(*buf)
	}
	if err != nil {
		return errors.Join(err, d.closeBecause(err))
	}
	return d.conn.SetWriteDeadline(time.Time{})
}

var segmentBuffers = sync.Pool{New: func() any { return new([]byte) }}

func appendSegment(b []byte, kind segmentKind, call uint32, payload []byte) []byte {
	b = append(b, byte(kind))
	b = binary.BigEndian.AppendUint32(b, call)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	return append(b, payload...)
}

// Close closes the connection. It is idempotent.
func (d *duplex) Close() error { return d.closeBecause(net.ErrClosed) }

// closeBecause closes the connection. The calls in its session fail with cause.
func (d *duplex) closeBecause(cause error) error {
	d.stateMu.Lock()
	if d.closeCause != nil {
		d.stateMu.Unlock()
		return nil
	}
	d.closeCause = cause
	if d.session != nil {
		d.session.end(cause)
	}
	d.stateMu.Unlock()

	d.onClose()
	return d.conn.Close()
}

// err returns why the connection was closed, or nil while it is open.
func (d *duplex) err() error {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	return d.closeCause
}
