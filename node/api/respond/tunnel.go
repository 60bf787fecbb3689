package respond

import (
	"bufio"
	"io"
	"net"
	"time"

	"fleet/node/api/client"
)

// spliceAccepted is the HTTP response after which a connection carries raw bytes.
const spliceAccepted = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + client.SpliceProtocol + "\r\n\r\n"

// AcceptTunnel confirms the upgrade of a hijacked connection. It returns the client's end of the
// tunnel, or false if the client has disconnected.
func AcceptTunnel(conn net.Conn, buffered *bufio.Reader) (net.Conn, bool) {
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return nil, false
	}
	if _, err := io.WriteString(conn, spliceAccepted); err != nil {
		return nil, false
	}
	return readerConn{conn, buffered}, true
}

// readerConn is a connection that reads through a buffer, which may already hold data.
type readerConn struct {
	net.Conn
	r *bufio.Reader
}

func (c readerConn) Read(b []byte) (int, error) { return c.r.Read(b) }
