package transport

// This file tracks open connections. A handshake authorizes a peer only once, so the Transport keeps a
// list of connections, to close those whose peer is later revoked or whose certificate expires.

import (
	"crypto/tls"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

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

// Open returns all open connections, accepted or dialed.
func (t *Transport) Open() []*Conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.AppendSeq(make([]*Conn, 0, len(t.open)), maps.Keys(t.open))
}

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
