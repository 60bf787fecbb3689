package transport

import (
	"context"
	"net"
	"net/netip"
)

// AnswersUDP reports whether the host at addr answers a probe of size bytes from a new socket.
// It is false on a simulated network.
func (t *Transport) AnswersUDP(ctx context.Context, addr netip.AddrPort, size int) bool {
	if _, ok := t.cfg.Packet.(*net.UDPConn); !ok {
		return false
	}
	conn, err := t.packet.fresh()
	if err != nil {
		return false
	}
	defer conn.Close()
	_, err = ProbeUDP(ctx, conn, net.UDPAddrFromAddrPort(addr), size, false)
	return err == nil
}
