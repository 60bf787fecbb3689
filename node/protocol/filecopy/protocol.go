package filecopy

// A receiver sends requests as msgpack frames. The sender answers with records: a kind, a length
// of four bytes, and the body. It sends the manifest as one record, and chunks in order, one each.

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// Kinds of records.
const (
	recordData    = 'D'
	recordWait    = 'W' // the sender does not have the next chunk yet
	recordError   = 'E'
	recordOmitted = 'O' // an error that ends only the current file of a collection
	recordAltered = 'A' // the sender's own copy does not match its checksum
)

const (
	maxRequest = 256 << 10
	maxError   = 1 << 10

	waitEvery    = 5 * time.Second  // between records of the kind recordWait
	readTimeout  = 30 * time.Second // without a byte from the sender
	writeTimeout = 5 * time.Minute  // a receiver's disk may stall
)

type request struct {
	Command  fleet.CommandID `msgpack:"c,omitempty"` // set in a request to a peer
	Manifest bool            `msgpack:"m,omitempty"`
	Chunks   []byte          `msgpack:"w,omitempty"` // bitmap of the wanted chunks, lowest bit first

	// The following fields are status updates, to which the sender does not reply.
	Present int64 `msgpack:"p,omitempty"` // bytes that the receiver has
	Done    bool  `msgpack:"d,omitempty"` // the client has stored what it collected
}

func writeRecord(w io.Writer, kind byte, body []byte) error {
	_, err := w.Write(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(body))))
	if err == nil && len(body) > 0 {
		_, err = w.Write(body)
	}
	return err
}

// sourceError is a failure of a sender or of the connection to it. Another sender may succeed.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

// Retryable reports whether repeating a copy may resume it.
func Retryable(err error) bool {
	return errors.As(err, new(sourceError)) || errors.Is(err, errDamaged)
}

// Refusal is an error that the sender reported.
type Refusal string

// Error returns the sender's text.
func (r Refusal) Error() string { return string(r) }

// omission is a Refusal of only the current file; see recordOmitted.
type omission struct{ Refusal }

// writeError sends an error record. A long message is truncated from the front, because the
// cause is at its end.
func writeError(w io.Writer, kind byte, err error) error {
	text := err.Error()
	return writeRecord(w, kind, []byte(text[max(0, len(text)-maxError):]))
}

// readData returns the length of the next data record. The caller reads the record's body from r.
func readData(r io.Reader, limit int64) (int64, error) {
	for {
		var head [5]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return 0, err
		}
		kind := head[0]
		n := int64(binary.BigEndian.Uint32(head[1:]))

		switch {
		case kind == recordWait && n == 0: // a keepalive
		case kind == recordData && n <= limit:
			return n, nil
		case (kind == recordError || kind == recordOmitted) && n <= maxError:
			text := make([]byte, n)
			if _, err := io.ReadFull(r, text); err != nil {
				return 0, err
			}
			if kind == recordOmitted {
				return 0, omission{Refusal(text)}
			}
			return 0, Refusal(text)
		default: // recordAltered, or an invalid record
			return 0, errMismatch
		}
	}
}

// timedReader fails a read after readTimeout without data.
type timedReader struct{ conn net.Conn }

func (r timedReader) Read(b []byte) (int, error) {
	r.conn.SetReadDeadline(time.Now().Add(readTimeout))
	n, err := r.conn.Read(b)
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		err = fmt.Errorf("no data for %s", readTimeout)
	} else if err != nil {
		err = errDisconnected
	}
	return n, err
}

var errDisconnected = errors.New("the connection was lost")

// Uplink limits and counts what one sender sends to all of its receivers.
type Uplink struct {
	Rate int64 // bytes per second; 0 is unlimited
	Sent atomic.Int64

	mu   sync.Mutex // guards free
	free time.Time  // when the next byte may be sent
}

// piecesPerSecond is how finely a limited rate is divided, so that no receiver waits long.
const piecesPerSecond = 20

// reserve books n bytes of the rate, and returns how long to wait before sending them.
func (u *Uplink) reserve(n int) time.Duration {
	u.mu.Lock()
	defer u.mu.Unlock()

	// An idle sender saves up no more than one piece.
	if earliest := time.Now().Add(-time.Second / piecesPerSecond); u.free.Before(earliest) {
		u.free = earliest
	}
	u.free = u.free.Add(time.Duration(n) * time.Second / time.Duration(u.Rate))
	return time.Until(u.free)
}

// pacedWriter writes to one receiver.
type pacedWriter struct {
	*Uplink
	ctx  context.Context
	conn net.Conn
}

func (w pacedWriter) Write(b []byte) (written int, err error) {
	for written < len(b) {
		piece := b[written:]
		if w.Rate > 0 {
			piece = piece[:min(int64(len(piece)), w.Rate/piecesPerSecond+1)]
			pause := w.reserve(len(piece))
			if pause > 0 && !sleep.For(w.ctx, pause) {
				return written, w.ctx.Err()
			}
		}

		w.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
		n, err := w.conn.Write(piece)
		w.Sent.Add(int64(n))
		written += n
		if err != nil {
			return written, errDisconnected
		}
	}
	return written, nil
}
