//go:build !linux && !darwin

package localapi

import (
	"errors"
	"net"
)

// peerUID is not supported on this platform.
func peerUID(*net.UnixConn) (int, error) {
	return -1, errors.New("this system cannot identify the user of a local socket connection")
}

// checkPeerNamespace is never reached, because peerUID always fails.
func checkPeerNamespace(*net.UnixConn) error { return nil }
