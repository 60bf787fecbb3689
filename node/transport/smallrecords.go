package transport

// crypto/tls grows a connection's read buffer to fit the largest records that it receives, and never
// shrinks it. One inventory in full-size records would cost a voter tens of kilobytes for as long as
// that host stays connected. A host therefore sends small records on its duplex connections.

import (
	"net"
	"slices"
)

// smallRecord is less than the messages of a handshake, for which the buffer has already grown.
const smallRecord = 1 << 10

// smallRecordConn is the socket below a connection that sends small records.
type smallRecordConn struct {
	net.Conn
	batch batch
}

func (c *smallRecordConn) Write(record []byte) (int, error) {
	n, err := c.batch.write(c.Conn, record)
	if len(c.batch.held) == 0 {
		c.batch.held = nil // the connection is mostly idle, so it keeps no buffer
	}
	return n, err
}

// writeSmallRecords sends b in small records, with one system call. Calls must not overlap.
func (c *Conn) writeSmallRecords(under *smallRecordConn, b []byte) (written int, _ error) {
	records := (len(b) + smallRecord - 1) / smallRecord
	encryptedSize := len(b) + records*recordOverhead
	under.batch.due.Store(int64(encryptedSize))

	for part := range slices.Chunk(b, smallRecord) {
		n, err := c.Conn.Write(part)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
