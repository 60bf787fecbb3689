package fleet

import (
	"errors"
	"io"
	"net"
	"syscall"
)

// Winsock errors for a connection aborted or reset by the peer. Other systems do not use these
// numbers.
const (
	wsaAborted syscall.Errno = 10053
	wsaReset   syscall.Errno = 10054
)

// HungUp reports whether err means that a connection was closed by either side. The last data
// sent may still have arrived.
func HungUp(err error) bool {
	for _, is := range []error{io.EOF, net.ErrClosed, syscall.EPIPE, syscall.ECONNRESET, wsaAborted, wsaReset} {
		if errors.Is(err, is) {
			return true
		}
	}
	return false
}
