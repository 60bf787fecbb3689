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
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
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
