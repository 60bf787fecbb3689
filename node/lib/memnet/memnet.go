// Package memnet is an in-memory IP network for tests, with packet loss, stalled streams, and
// one-way or two-way partitions ("cuts").
//
// Tests under testing/synctest cannot use real sockets, which stop the fake clock, and the
// libraries' in-memory transports block where a network would drop. Invariants:
//
//   - The package starts no goroutines. Reads, writes, dials and accepts block
//     on a channel or timer, so the synctest clock can advance.
//   - Sending a packet never blocks. The packet is dropped on simulated loss,
//     across a cut, or when the receiver's queue is full.
//   - A stream never loses bytes. A cut delays them until it heals, as TCP
//     retransmission does, and blocks dials. Neither side gets an error.
//   - Every queue is bounded: by default 256 KiB in flight per direction of a
//     stream, 128 connections per listener, 4096 packets per socket.
//
// One lock guards the whole network, so that a cut takes effect atomically. Tests do not need
// the speed of finer locks.
package memnet

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

const (
	window      = 256 << 10       // bytes in flight per direction of a stream, unless SetWindow is called
	backlog     = 128             // connections that wait to be accepted
	packetQueue = 4096            // packets that wait to be read
	maxPacket   = 65507           // largest UDP payload over IPv4
	synTimeout  = 2 * time.Minute // how long an unanswered dial without deadline waits
	ephemeral   = 32768           // first ephemeral port
)

// Network is a set of hosts that can reach each other. All methods may be
// called from any goroutine.
type Network struct {
	mu       sync.Mutex // guards everything below and every host, stream and socket
	rng      *rand.Rand
	hosts    map[netip.Addr]*Host
	conns    map[*conn]struct{}
	cuts     map[path]time.Time // start time of each cut, per direction
	latency  time.Duration
	window   int
	distance map[netip.Addr]time.Duration
	loss     float64
	stats    Stats
	changed  chan struct{} // closed and replaced when reachability or a listener changes
}

type path struct{ from, to netip.Addr }

// Stats counts traffic since the network was made.
type Stats struct {
	Packets     int // packets sent, dropped ones included
	PacketBytes int // payload bytes sent
	Dropped     int // packets dropped by loss, a cut, a missing receiver or a full queue
	StreamBytes int // bytes written to streams
	Dials       int // streams opened
}

// New makes an empty network without latency or loss. The seed decides which
// packets are lost.
func New(seed uint64) *Network {
	return &Network{
		rng:      rand.New(rand.NewPCG(seed, seed)),
		hosts:    make(map[netip.Addr]*Host),
		conns:    make(map[*conn]struct{}),
		cuts:     make(map[path]time.Time),
		window:   window,
		distance: make(map[netip.Addr]time.Duration),
		changed:  make(chan struct{}),
	}
}

// Host returns the host at an IP address, creating it on first use. It panics if ip is invalid.
func (n *Network) Host(ip string) *Host {
	addr := netip.MustParseAddr(ip).Unmap()
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[addr]
	if h == nil {
		h = &Host{
			net:       n,
			addr:      addr,
			up:        true,
			nextPort:  ephemeral,
			listeners: make(map[uint16]*listener),
			sockets:   make(map[uint16]*socket),
		}
		n.hosts[addr] = h
	}
	return h
}

// SetLatency sets the one-way delay of data sent from now on.
func (n *Network) SetLatency(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = d
}

// SetWindow sets how many bytes may be in flight in each direction of a stream before a write waits.
func (n *Network) SetWindow(bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.window = bytes
}

// SetDistance adds a one-way delay between this host and all others.
func (h *Host) SetDistance(d time.Duration) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.net.distance[h.addr] = d
}

func (n *Network) delayLocked(a, b netip.Addr) time.Duration {
	if a == b {
		return n.latency
	}
	return n.latency + n.distance[a] + n.distance[b]
}

// SetLoss sets the packet loss rate, from 0 to 1. Streams are unaffected.
func (n *Network) SetLoss(p float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = p
}

// Cut blocks traffic between two hosts in both directions.
func (n *Network) Cut(a, b *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutLocked(a.addr, b.addr)
	n.cutLocked(b.addr, a.addr)
	n.wakeAllLocked()
}

// CutOneWay blocks traffic from one host to another, but not the reverse.
func (n *Network) CutOneWay(from, to *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutLocked(from.addr, to.addr)
	n.wakeAllLocked()
}

// Isolate cuts a host off from all others that the network knows, both ways.
func (n *Network) Isolate(h *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for addr := range n.hosts {
		if addr != h.addr {
			n.cutLocked(h.addr, addr)
			n.cutLocked(addr, h.addr)
		}
	}
	n.wakeAllLocked()
}

// Partition cuts every host of one side off from every host of the other.
func (n *Network) Partition(left, right []*Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range left {
		for _, r := range right {
			n.cutLocked(l.addr, r.addr)
			n.cutLocked(r.addr, l.addr)
		}
	}
	n.wakeAllLocked()
}

// Heal restores traffic between two hosts in both directions. Stalled streams resume.
func (n *Network) Heal(a, b *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cuts, path{a.addr, b.addr})
	delete(n.cuts, path{b.addr, a.addr})
	n.wakeAllLocked()
}

// HealHost undoes every cut that touches a host.
func (n *Network) HealHost(h *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.cuts, func(p path, _ time.Time) bool { return p.from == h.addr || p.to == h.addr })
	n.wakeAllLocked()
}

// HealAll undoes every cut.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cuts)
	n.wakeAllLocked()
}

// Stats is the traffic so far.
func (n *Network) Stats() Stats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stats
}

// Close closes every listener, socket and stream, which unblocks pending calls. The network
// remains usable.
func (n *Network) Close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hosts {
		h.killLocked(false)
	}
	n.wakeAllLocked()
}

func (n *Network) cutLocked(from, to netip.Addr) {
	p := path{from, to}
	if _, cut := n.cuts[p]; !cut {
		n.cuts[p] = time.Now()
	}
}

// canReachLocked reports whether one address can currently reach another.
func (n *Network) canReachLocked(from, to netip.Addr) bool {
	if _, cut := n.cuts[path{from, to}]; cut {
		return false
	}
	f, t := n.hosts[from], n.hosts[to]
	return f != nil && t != nil && f.up && t.up
}

func (n *Network) wakeAllLocked() {
	wakeLocked(&n.changed)
	for c := range n.conns {
		wakeLocked(&c.changed)
	}
}

// wakeLocked wakes all waiters by closing the channel, and replaces it.
func wakeLocked(ch *chan struct{}) {
	close(*ch)
	*ch = make(chan struct{})
}

// waitLocked releases the lock until changed or done is closed or the earliest nonzero
// deadline passes, and then reacquires it.
func (n *Network) waitLocked(changed, done <-chan struct{}, deadlines ...time.Time) {
	var first time.Time
	for _, m := range deadlines {
		if !m.IsZero() && (first.IsZero() || m.Before(first)) {
			first = m
		}
	}

	n.mu.Unlock()
	defer n.mu.Lock()
	var due <-chan time.Time
	if !first.IsZero() {
		due = time.After(time.Until(first))
	}
	select {
	case <-changed:
	case <-done:
	case <-due:
	}
}

func passed(deadline time.Time) bool {
	return !deadline.IsZero() && !time.Now().Before(deadline)
}

// parseAddr parses "ip:port"; the network has no DNS.
func parseAddr(s string) (netip.AddrPort, error) {
	ap, err := netip.ParseAddrPort(s)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("address %q is not ip:port: %w", s, err)
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), nil
}
