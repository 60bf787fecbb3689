package testcheck

import (
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// This port range, and an equal one above it, is below the ephemeral range. A port from ":0"
// can be reassigned as soon as it is closed.
const lowestPort, ports = 10000, 11000

// FreeAddress reserves a loopback address, for TCP and UDP, until the test ends. It is for
// programs that bind their own port. If the code accepts a listener, pass one on ":0" instead.
//
// The reservation is an open socket on a second port, so it also holds against the tests
// of other packages, and while the program restarts.
func FreeAddress(t testing.TB) string {
	t.Helper()
	var err error
	for range 100 {
		port := lowestPort + rand.N(ports)
		if err = reserve(t, port); err == nil {
			return loopback(port)
		}
	}
	t.Fatalf("no free port: %v", err)
	return ""
}

func loopback(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

func reserve(t testing.TB, port int) error {
	lock, err := net.ListenPacket("udp", loopback(port+ports))
	if err != nil {
		return err
	}
	t.Cleanup(func() { lock.Close() })

	// Block forks, because a child would keep the probe sockets open until it calls exec. On
	// systems other than Linux, package net takes ForkLock itself when it opens a socket.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	tcp, err := net.Listen("tcp", loopback(port))
	if err != nil {
		return err
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", loopback(port))
	if err != nil {
		return err
	}
	return udp.Close()
}
