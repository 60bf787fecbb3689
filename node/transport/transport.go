// Package transport opens a host's single port (UDP for gossip, TCP with TLS for everything
// else) and passes each connection, with its peer's identity, to the listener for its
// protocol.
//
// Invariants:
//
//   - A client offers exactly one protocol by ALPN and selects the server identity
//     by SNI. The host presents that identity or closes the connection.
//   - One table (proto.go) specifies which roles may connect over which protocol.
//     It is checked on accept and on dial, in VerifyConnection, before any
//     application data is parsed. An agent certificate can never be used for Raft.
//   - Only TLS 1.3 is used, without session tickets, because a resumed session
//     would reuse a stale authorization decision.
//   - Unauthenticated connections are limited by source, count and duration.
//     Authenticated ones are limited by identity rather than address, because
//     whole sites can share one address.
//
// All protocols share one port because each extra port needs a firewall rule at every site.
// ALPN makes a multiplexer library unnecessary.
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/errno"
	"fleet/node/lib/quota"
)

// Config configures a Transport. It must not be modified after New.
type Config struct {
	// Fleet is the fleet whose certificates are trusted.
	Fleet fleet.ID

	// Listen is the host:port to open, TCP and UDP, when Listener and Packet
	// are nil. Port 0 takes a free one, the same for both.
	Listen string

	// Listener and Packet, if set, are used instead of opening sockets. Set both or neither. The
	// transport takes ownership and closes them.
	Listener net.Listener
	Packet   net.PacketConn

	// Dial opens outgoing connections. If nil, a net.Dialer is used.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Agent and Quorum return the host's current certificate for that role, or nil. They are
	// called for each handshake, so a renewed certificate takes effect immediately. They may be
	// nil and must not block.
	Agent, Quorum func() *tls.Certificate

	// Admit authorizes a peer that has a valid certificate, for example against revocations,
	// trust.json and the Raft configuration. It is called on accept, on dial and by Recheck, but
	// not for clients without a certificate. It must not block. If nil, all peers are admitted.
	Admit func(p Proto, peer identity.Peer) error

	// Splice connects to a quorum member, to proxy operators while this host is not a voter. If
	// nil, they are refused.
	Splice func(ctx context.Context) (net.Conn, error)

	// Votes reports whether this host is a voter. It must not block. If nil, a host with a quorum
	// identity counts as one.
	Votes func() bool

	// Now is the clock for certificates; nil is time.Now.
	Now func() time.Time

	// Logger is required.
	Logger *slog.Logger

	// Limits bounds inbound connections. Zero fields use the defaults.
	Limits Limits
}

// Transport owns the port. Its methods may be called from any goroutine.
type Transport struct {
	cfg    Config
	packet *probedPacket
	limits *limiter
	turns  turns // for inbound handshakes
	refuse *RefusalLog

	proxied *quota.Slots[netip.Addr] // proxied operators, by source address

	done      chan struct{} // closed by Close
	closeOnce sync.Once
	closeErr  error

	mu        sync.Mutex // guards the maps
	listeners map[Proto]*listener
	open      map[*Conn]struct{} // all open connections, accepted or dialed

	accepted, failed, refused atomic.Uint64
}

// Stats holds connection counts. Open and Handshaking are current values; the rest are totals
// since New.
type Stats struct {
	Open        int    // accepted and not closed
	Handshaking int    // not yet past their handshake
	Accepted    uint64 // handed to a listener
	Failed      uint64 // handshakes that failed, refused identities included
	Refused     uint64 // closed because of a limit or a full backlog
}

// New validates cfg and opens the port, unless cfg supplies sockets. It starts no goroutines.
// Call Close to release the port.
func New(cfg Config) (*Transport, error) {
	switch {
	case cfg.Fleet == "":
		return nil, errors.New("transport: no fleet ID")
	case cfg.Logger == nil:
		return nil, errors.New("transport: no logger")
	case (cfg.Listener == nil) != (cfg.Packet == nil):
		return nil, errors.New("transport: set both Listener and Packet, or neither")
	}

	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	if cfg.Listener == nil {
		var err error
		cfg.Listener, cfg.Packet, err = Listen(cfg.Listen)
		if err != nil {
			return nil, err
		}
	}
	cfg.Limits = cfg.Limits.withDefaults()

	fresh := func() (net.PacketConn, error) { return listenOnNewUDPPort(cfg.Packet.LocalAddr()) }
	return &Transport{
		cfg:       cfg,
		packet:    &probedPacket{PacketConn: cfg.Packet, fresh: fresh},
		limits:    newLimiter(cfg.Limits),
		turns:     newTurns(),
		refuse:    NewRefusalLog(cfg.Logger),
		proxied:   quota.NewSlots[netip.Addr](maxProxied, maxProxiedPerSource),
		done:      make(chan struct{}),
		listeners: make(map[Proto]*listener),
		open:      make(map[*Conn]struct{}),
	}, nil
}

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

// Run accepts connections until ctx is done or Close is called. It then closes the port and
// any connections that are still handshaking or queued, and waits for its goroutines. It may
// be called only once.
func (t *Transport) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var handshakes sync.WaitGroup
	cancelAutoClose := context.AfterFunc(ctx, func() { _ = t.Close() })
	err := t.acceptLoop(ctx, &handshakes)

	cancel() // ends the handshakes
	handshakes.Wait()
	cancelAutoClose()
	return errors.Join(err, t.Close())
}

// Close closes the port and ends Run. Connections already accepted or dialed belong to their
// callers and stay open.
func (t *Transport) Close() error {
	t.closeOnce.Do(func() {
		t.mu.Lock()
		close(t.done) // under the lock, so that no more connections are queued
		attached := slices.Collect(maps.Values(t.listeners))
		t.mu.Unlock()
		t.closeErr = errors.Join(t.cfg.Listener.Close(), t.cfg.Packet.Close())
		for _, l := range attached {
			l.drain()
		}
	})
	return t.closeErr
}

// Addr returns the TCP listen address.
func (t *Transport) Addr() net.Addr { return t.cfg.Listener.Addr() }

// Packet returns the UDP socket for gossip. Reads answer and skip probes (see ProbeUDP). The
// transport closes it.
func (t *Transport) Packet() net.PacketConn { return t.packet }

// Recheck closes every open connection whose peer's agent certificate has expired or that Admit
// now refuses. Call it after a revocation or a change to trust.json.
func (t *Transport) Recheck() {
	t.RecheckExcept(func(*Conn, time.Time) bool { return false })
}

// RecheckExcept is like Recheck, but skips the connections that the caller knows to be valid.
func (t *Transport) RecheckExcept(valid func(c *Conn, now time.Time) bool) {
	now := t.cfg.Now()
	for _, c := range t.Open() {
		if c.Peer.Role == fleet.RoleNone || valid(c, now) {
			continue
		}
		if err := t.recheckPeer(c); err != nil {
			t.cfg.Logger.Info("connection closed: peer no longer admitted",
				"peer", c.Peer.Node, "role", c.Peer.Role.String(), "proto", string(c.Proto), "err", err)
			c.abort()
		}
	}
}

// recheckPeer returns an error if the peer of an open connection may no longer use it.
func (t *Transport) recheckPeer(c *Conn) error {
	if err := t.admit(c.Proto, c.Peer); err != nil {
		return err
	}

	expires := c.Peer.Role != fleet.RoleQuorum // see identity.QuorumValidity
	if expires && t.cfg.Now().After(c.Peer.NotAfter) {
		return fleet.Errorf(fleet.Expired, "the certificate expired at %s", c.Peer.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}

// Abandon aborts every open connection for which dead returns true, such as those using an
// address that their host no longer has.
func (t *Transport) Abandon(dead func(*Conn) bool) {
	for _, c := range t.Open() {
		if dead(c) {
			c.abort()
		}
	}
}

// Open returns all open connections, accepted or dialed.
func (t *Transport) Open() []*Conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.AppendSeq(make([]*Conn, 0, len(t.open)), maps.Keys(t.open))
}

// Stats returns the connection counters.
func (t *Transport) Stats() Stats {
	open, handshaking := t.limits.counts()
	return Stats{
		Open:        open,
		Handshaking: handshaking,
		Accepted:    t.accepted.Load(),
		Failed:      t.failed.Load(),
		Refused:     t.refused.Load(),
	}
}

func (t *Transport) admit(p Proto, peer identity.Peer) error {
	if t.cfg.Admit == nil {
		return nil
	}
	return t.cfg.Admit(p, peer)
}

// certificate returns the host's current certificate for a role, or nil.
func (t *Transport) certificate(role fleet.Role) *tls.Certificate {
	var held func() *tls.Certificate
	switch role {
	case fleet.RoleAgent:
		held = t.cfg.Agent
	case fleet.RoleQuorum:
		held = t.cfg.Quorum
	}
	if held == nil {
		return nil
	}
	return held()
}

// track registers a connection until it is closed.
func (t *Transport) track(c *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[c] = struct{}{}
}

func (t *Transport) untrack(c *Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, c)
}

// Conn is a connection whose handshake is done.
type Conn struct {
	*tls.Conn

	// Peer is the identity of the other side. Its role is RoleNone for a client of a protocol
	// without client certificates.
	Peer identity.Peer

	// Proto is the protocol that both sides agreed on.
	Proto Proto

	once    sync.Once
	release func()        // nil for stand-alone dials
	done    chan struct{} // closed once this side has closed the connection
}

func newConn(conn *tls.Conn, peer identity.Peer, p Proto) *Conn {
	return &Conn{Conn: conn, Peer: peer, Proto: p, done: make(chan struct{})}
}

// Done is closed when this side has closed the connection, for whatever reason.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Close closes the connection and releases its slot. It may block for up to five seconds to
// notify the peer.
func (c *Conn) Close() error {
	err := c.Conn.Close()
	c.free()
	return err
}

// abort closes the connection without a TLS close notification, so it cannot block on a peer
// that is not reading.
func (c *Conn) abort() {
	_ = c.NetConn().Close() // the connection is being discarded
	c.free()
}

func (c *Conn) free() {
	c.once.Do(func() {
		close(c.done)
		if c.release != nil {
			c.release()
		}
	})
}
