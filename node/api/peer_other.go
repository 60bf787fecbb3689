//go:build !linux && !darwin

package api

import (
	"errors"
	"net"
)

// peerUID has no answer here.
func peerUID(*net.UnixConn) (int, error) {
	return -1, errors.New("this system cannot identify the user of a local socket connection")
}

// peerIsOfThisHost is never reached: peerUID has refused.
func peerIsOfThisHost(*net.UnixConn) error { return nil }
