package testcheck

import (
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
)

// No system assigns these ports by itself. One that the kernel chose for ":0" can become the
// source port of another test's connection as soon as it is closed.
const lowestPort, highestPort = 10000, 32000

var givenPorts sync.Map

// FreeAddress returns a loopback address whose TCP and UDP ports are unused. It never
// returns the same one twice.
func FreeAddress(t testing.TB) string {
	t.Helper()
	var err error
	for range 100 {
		port := lowestPort + rand.N(highestPort-lowestPort)
		if _, given := givenPorts.LoadOrStore(port, true); given {
			continue
		}
		address := "127.0.0.1:" + strconv.Itoa(port)
		if err = bindable(address); err == nil {
			return address
		}
	}
	t.Fatalf("no free port: %v", err)
	return ""
}

func bindable(address string) error {
	tcp, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", address)
	if err != nil {
		return err
	}
	return udp.Close()
}
