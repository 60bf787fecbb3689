package transport

// This file opens a host's port. Gossip uses UDP and all other protocols use TCP, with the same port
// number.

import (
	"fmt"
	"net"
	"strconv"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
)

// Listen opens TCP and UDP on the same port.
func Listen(addr string) (net.Listener, net.PacketConn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, nil, fleet.Errorf(fleet.Invalid, "invalid listen address %q: expected host:port", addr)
	}

	const attempts = 16 // a free TCP port may be taken on UDP
	for attempt := 1; ; attempt++ {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			return nil, nil, listenError(addr, err)
		}
		taken := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
		p, err := net.ListenPacket("udp", net.JoinHostPort(host, taken))
		if err == nil {
			return l, p, nil
		}
		_ = l.Close() // return the UDP error instead

		canTryAnotherPort := port == "0" && errno.Is(err, syscall.EADDRINUSE)
		if !canTryAnotherPort || attempt == attempts {
			return nil, nil, listenError(addr, err)
		}
	}
}

func listenError(addr string, err error) error {
	if errno.Is(err, syscall.EADDRINUSE) {
		return fleet.Errorf(fleet.Conflict, "listen on %s: the port is in use: %w", addr, err).
			WithHint("stop the fleet agent or other process that uses it, or choose another address with --listen")
	}
	return fmt.Errorf("listen on %s: %w", addr, err)
}
