package transport

import (
	"bufio"
	"net"
	"sync/atomic"
)

// crypto/tls makes about one system call for each record. Sessions carry bulk data, so their
// connections read and write several records at a time.
const (
	maxRecord      = 16 << 10
	recordOverhead = 22 // header, content type and tag in TLS 1.3
	readAhead      = 128 << 10
)

// Write writes to the connection. On a host, a session's records are sent in one system call.
func (c *Conn) Write(b []byte) (int, error) {
	if under, ok := c.NetConn().(*smallRecordConn); ok {
		return c.writeSmallRecords(under, b)
	}
	if under, ok := c.NetConn().(*helloConn); ok && c.Proto == Session && len(b) > maxRecord {
		// This is a lower bound, because crypto/tls may split b into more records.
		fullRecords := len(b) / maxRecord
		encryptedSize := len(b) + fullRecords*recordOverhead
		under.batch.due.Store(int64(encryptedSize))
	}
	return c.Conn.Write(b)
}

// batch holds back records until it has due bytes. due never exceeds the encrypted size of a
// write, so its last record sends them all.
type batch struct {
	due  atomic.Int64
	held []byte // crypto/tls serializes writes
}

func (b *batch) write(to net.Conn, record []byte) (int, error) {
	due := int(b.due.Load())
	if due == 0 && len(b.held) == 0 {
		return to.Write(record)
	}

	b.held = append(b.held, record...)
	if len(b.held) < due {
		return len(record), nil
	}

	b.due.Store(0)
	_, err := to.Write(b.held)
	b.held = b.held[:0]
	if err != nil {
		return 0, err
	}
	return len(record), nil
}

// readAheadConn reads through a buffer.
type readAheadConn struct {
	net.Conn
	r *bufio.Reader
}

func (c readAheadConn) Read(b []byte) (int, error) { return c.r.Read(b) }
