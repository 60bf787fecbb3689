//go:build linux || darwin

package localapi

import (
	"errors"
	"net"
)

// peerUID returns the user ID of the peer process.
func peerUID(c *net.UnixConn) (uid int, err error) {
	uid = -1 // not 0 (root), in case a caller ignores the error
	err = withSocketFD(c, func(fd int) (err error) {
		uid, err = uidOf(fd)
		return err
	})
	return uid, err
}

// checkPeerNamespace checks that the peer shares this process's user namespace.
func checkPeerNamespace(c *net.UnixConn) error { return withSocketFD(c, sameNamespace) }

// withSocketFD calls fn with the socket's file descriptor.
func withSocketFD(c *net.UnixConn, fn func(fd int) error) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var fnErr error
	err = raw.Control(func(fd uintptr) { fnErr = fn(int(fd)) })
	return errors.Join(err, fnErr)
}
