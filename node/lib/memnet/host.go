package memnet

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// Host is one address of the network, with its ports.
type Host struct {
	net *Network

	// Guarded by net.mu.
	addr          netip.Addr
	up            bool
	nextPort      uint16
	listeners     map[uint16]*listener
	sockets       map[uint16]*socket
	pendingResets []*conn                      // connections whose peers have not yet seen this host go down
	firewall      bool                         // see Firewall
	lastSent      map[netip.AddrPort]time.Time // firewall state: time of the last packet to each destination
}

// replyWindow is how long the firewall accepts replies to an outgoing packet.
const replyWindow = 30 * time.Second

// Firewall enables or disables a stateful firewall. It drops incoming dials, and accepts
// packets only from addresses that the host sent to in the last 30 s. Established connections
// are unaffected.
func (h *Host) Firewall(on bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.firewall = on
	h.lastSent = map[netip.AddrPort]time.Time{}
	h.net.wakeAllLocked()
}

// Addr is the host's address.
func (h *Host) Addr() netip.Addr {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.addr
}

// Move gives the host a new, unused address. Its ports stay open at that address, and existing
// streams stall without an error.
func (h *Host) Move(ip string) {
	to := netip.MustParseAddr(ip).Unmap()
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hosts[to] != nil {
		panic("memnet: " + ip + " is already in use")
	}

	// Remove the cuts that are left over from the address's previous host.
	maps.DeleteFunc(n.cuts, func(p path, _ time.Time) bool { return p.from == to || p.to == to })
	for c := range n.conns {
		if c.host == h {
			n.cutLocked(c.local.Addr(), c.remote.Addr())
			n.cutLocked(c.remote.Addr(), c.local.Addr())
		}
	}

	delete(n.hosts, h.addr)
	n.hosts[to] = h
	h.addr = to
	for port, l := range h.listeners {
		l.addr = netip.AddrPortFrom(to, port)
	}
	for port, s := range h.sockets {
		s.addr = netip.AddrPortFrom(to, port)
	}
	n.wakeAllLocked()
}

// Listen opens a TCP port; 0 chooses a free one.
func (h *Host) Listen(network string, port uint16) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port, err := takePortLocked(h, port, func(p uint16) bool { return h.listeners[p] != nil })
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Addr: tcpAddr(h.addr, port), Err: err}
	}
	l := &listener{host: h, addr: netip.AddrPortFrom(h.addr, port), changed: make(chan struct{})}
	h.listeners[port] = l
	wakeLocked(&h.net.changed)
	return l, nil
}

// ListenPacket opens a UDP port; 0 chooses a free one.
func (h *Host) ListenPacket(port uint16) (net.PacketConn, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	port, err := takePortLocked(h, port, func(p uint16) bool { return h.sockets[p] != nil })
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Addr: udpAddr(netip.AddrPortFrom(h.addr, port)), Err: err}
	}
	s := &socket{host: h, addr: netip.AddrPortFrom(h.addr, port), changed: make(chan struct{})}
	h.sockets[port] = s
	return s, nil
}

func takePortLocked(h *Host, port uint16, used func(uint16) bool) (uint16, error) {
	if !h.up {
		return port, syscall.ENETDOWN
	}
	if port != 0 {
		if used(port) {
			return port, syscall.EADDRINUSE
		}
		return port, nil
	}
	for range 1 << 15 {
		p := h.allocatePortLocked()
		if !used(p) {
			return p, nil
		}
	}
	return 0, syscall.EADDRINUSE
}

// allocatePortLocked returns the next ephemeral port. Two outgoing streams may get the same port,
// which is harmless because streams are never looked up by port.
func (h *Host) allocatePortLocked() uint16 {
	p := h.nextPort
	h.nextPort++
	if h.nextPort < ephemeral {
		h.nextPort = ephemeral
	}
	return p
}

// DialContext opens a stream to "ip:port". A closed port returns "connection refused". If the
// address is partitioned, down or unassigned, the dial blocks until it becomes reachable, ctx
// is done or two minutes pass.
func (h *Host) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	to, err := parseAddr(addr)
	if err == nil {
		var c *conn
		if c, err = h.dial(ctx, to); err == nil {
			return c, nil
		}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
}

func (h *Host) dial(ctx context.Context, to netip.AddrPort) (*conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()

	giveUp := time.Now().Add(synTimeout)
	ready := time.Now().Add(2 * n.delayLocked(h.addr, to.Addr())) // SYN and SYN-ACK
	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !h.up {
			return nil, syscall.ENETUNREACH
		}
		if passed(giveUp) {
			return nil, os.ErrDeadlineExceeded
		}

		var wake time.Time
		target := n.hosts[to.Addr()]
		reachable := n.canReachLocked(h.addr, to.Addr()) && n.canReachLocked(to.Addr(), h.addr)
		switch {
		case !reachable: // wait for the network to change
		case target.firewall && target != h: // the SYN is dropped
		case time.Now().Before(ready):
			wake = ready
		case target.listeners[to.Port()] == nil:
			return nil, syscall.ECONNREFUSED
		default:
			if c := n.connectLocked(h, target.listeners[to.Port()]); c != nil {
				return c, nil
			}
		}
		n.waitLocked(n.changed, ctx.Done(), giveUp, wake)
	}
}

// connectLocked makes both ends of a stream; nil if the listener's queue is full.
func (n *Network) connectLocked(from *Host, l *listener) *conn {
	if len(l.queue) >= backlog {
		return nil
	}

	clientAddr := netip.AddrPortFrom(from.addr, from.allocatePortLocked())
	client := &conn{net: n, host: from, local: clientAddr, remote: l.addr, changed: make(chan struct{})}
	server := &conn{net: n, host: l.host, local: l.addr, remote: client.local, changed: make(chan struct{})}
	client.peer, server.peer = server, client
	n.conns[client] = struct{}{}
	n.conns[server] = struct{}{}

	n.stats.Dials++
	l.queue = append(l.queue, server)
	wakeLocked(&l.changed)
	return client
}

// Down simulates a power failure. The host's sockets fail immediately, but peers get no reset
// until it is up again.
func (h *Host) Down() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if !h.up {
		return
	}
	h.killLocked(true)
	h.up = false
	h.net.wakeAllLocked()
}

// Up powers the host on. Peers of its earlier streams get a connection reset.
func (h *Host) Up() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.up {
		return
	}
	h.up = true
	for _, c := range h.pendingResets {
		c.peer.failLocked(syscall.ECONNRESET)
	}
	h.pendingResets = nil
	h.net.wakeAllLocked()
}

// Kill simulates a process crash. The host stays up, its ports close, and its streams are
// reset at both ends.
func (h *Host) Kill() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.killLocked(false)
	h.net.wakeAllLocked()
}

// killLocked closes all of the host's sockets. If silent is set, peers are reset only when the
// host comes up.
func (h *Host) killLocked(silent bool) {
	for _, l := range h.listeners {
		l.closeLocked()
	}
	for _, s := range h.sockets {
		s.closeLocked()
	}
	for c := range h.net.conns {
		if c.host != h {
			continue
		}
		reach := c.pathOpenLocked()
		c.failLocked(net.ErrClosed)
		switch {
		case silent:
			c.silent = true
			h.pendingResets = append(h.pendingResets, c)
		case reach: // otherwise the peer is reset on its first write after the partition heals
			c.peer.failLocked(syscall.ECONNRESET)
		}
	}
}

// listener is an open TCP port.
type listener struct {
	host *Host

	// Guarded by host.net.mu.
	addr    netip.AddrPort
	queue   []*conn
	closed  bool
	changed chan struct{}
}

// Accept waits for the next stream.
func (l *listener) Accept() (net.Conn, error) {
	n := l.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		if l.closed {
			return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: net.TCPAddrFromAddrPort(l.addr), Err: net.ErrClosed}
		}
		if len(l.queue) > 0 {
			c := l.queue[0]
			l.queue = l.queue[1:]
			wakeLocked(&n.changed) // a dial may be waiting for backlog space
			return c, nil
		}
		n.waitLocked(l.changed, nil)
	}
}

// Close closes the port and resets connections that were not yet accepted.
func (l *listener) Close() error {
	n := l.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.closed {
		return &net.OpError{Op: "close", Net: "tcp", Addr: net.TCPAddrFromAddrPort(l.addr), Err: net.ErrClosed}
	}
	l.closeLocked()
	wakeLocked(&n.changed)
	return nil
}

func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.listeners, l.addr.Port())
	for _, c := range l.queue {
		c.failLocked(net.ErrClosed)
		c.peer.failLocked(syscall.ECONNRESET)
	}
	l.queue = nil
	wakeLocked(&l.changed)
}

// Addr is the address that was listened on.
func (l *listener) Addr() net.Addr {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	return net.TCPAddrFromAddrPort(l.addr)
}

func tcpAddr(addr netip.Addr, port uint16) net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(addr, port))
}

func udpAddr(addr netip.AddrPort) net.Addr { return net.UDPAddrFromAddrPort(addr) }
