package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// dialTimeout bounds the connect and handshake together. An earlier context deadline still applies.
const dialTimeout = 10 * time.Second

// DialFunc opens a plain connection.
type DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// DialPeer connects over protocol p to node in role want, presenting this host's certificate
// for role as. It verifies the peer's role and node ID. If the peer rejects this host's
// certificate, the error appears only on the first read, because a TLS 1.3 client finishes
// first.
//
// Errors are of kind Invalid if the protocol does not allow the roles, Unavailable if this
// host lacks the certificate or the peer is unreachable, and Expired or Unauthenticated for a
// bad peer certificate. Errors from Admit keep their kind.
func (t *Transport) DialPeer(ctx context.Context, p Proto, as fleet.Role, addr string, want fleet.Role,
	node fleet.NodeID) (*Conn, error) {
	r, known := table[p]
	rolesAllowed := slices.Contains(r.servers, want) && slices.Contains(r.clients, as)
	if !known || !r.byID || !rolesAllowed {
		return nil, fleet.Errorf(fleet.Invalid, "protocol %s does not allow connections from role %s to role %s", p, as, want)
	}
	cert := t.certificate(as)
	if cert == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this host has no %s certificate", as)
	}

	c, err := dial(ctx, t.cfg.Dial, addr, target{
		proto: p,
		name:  serverName(want, node),
		own:   cert,
		now:   t.cfg.Now,
		verify: func(chain []*x509.Certificate, now time.Time) (identity.Peer, error) {
			peer, err := verifyServer(chain, t.cfg.Fleet, want, node, now)
			if err != nil {
				return peer, err
			}
			return peer, t.admit(p, peer)
		},
	})
	if err != nil {
		return nil, err
	}

	c.release = func() { t.untrack(c) }
	t.track(c)
	return c, nil
}

// DialPlain opens a plain TCP connection, for proxying bytes unchanged.
func (t *Transport) DialPlain(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := t.cfg.Dial(ctx, "tcp", addr)
	if err != nil {
		return nil, connectError(addr, err)
	}
	return raw, nil
}

// DialAPI opens an operator's connection to a quorum member without a running transport. An
// empty node accepts any quorum member of the fleet, and a nil dialer uses the system's. The
// caller must still authenticate.
func DialAPI(ctx context.Context, dialer DialFunc, addr string, id fleet.ID, node fleet.NodeID,
	now func() time.Time) (*Conn, error) {
	name := nameQuorum
	if node != "" {
		name = serverName(fleet.RoleQuorum, node)
	}
	return dial(ctx, dialer, addr, target{
		proto: API, name: name, now: now,
		verify: func(chain []*x509.Certificate, now time.Time) (identity.Peer, error) {
			return verifyServer(chain, id, fleet.RoleQuorum, node, now)
		},
	})
}

// DialSession opens a session connection to a host, which must present the agent key that its
// node ID is derived from. TLS is end to end, even through a proxying host. The caller must
// still prove which session the connection is for.
func DialSession(ctx context.Context, dialer DialFunc, addr string, id fleet.ID, node fleet.NodeID,
	now func() time.Time) (*Conn, error) {
	return dial(ctx, dialer, addr, target{
		proto: Session, name: serverName(fleet.RoleAgent, node), now: now,
		verify: func(chain []*x509.Certificate, now time.Time) (identity.Peer, error) {
			return verifyServer(chain, id, fleet.RoleAgent, node, now)
		},
	})
}

// DialEmergency opens a connection for an emergency session. An empty node accepts any
// host of the fleet. Certificates cannot be renewed during an outage, so the chain is
// verified as of its issue date; Peer.NotAfter shows whether it has expired.
func DialEmergency(ctx context.Context, dialer DialFunc, addr string, id fleet.ID, node fleet.NodeID) (*Conn, error) {
	return dial(ctx, dialer, addr, target{
		proto: Emergency, name: nameAgent,
		verify: func(chain []*x509.Certificate, at time.Time) (identity.Peer, error) {
			if len(chain) > 0 {
				at = chain[0].NotBefore
			}
			return verifyServer(chain, id, fleet.RoleAgent, node, at)
		},
	})
}

// Seen identifies a host and its fleet, as proven by its certificates.
type Seen struct {
	Root fleet.PublicKey
	Name string // display name of the fleet, chosen by the root key's owner
	Node fleet.NodeID
}

// Peek returns the fleet of the quorum member at addr, without sending application data. The
// result proves only that the host has a quorum certificate under that root key. The caller
// must check that it is the expected key.
func Peek(ctx context.Context, dialer DialFunc, addr string, now func() time.Time) (Seen, error) {
	var seen Seen
	conn, err := dial(ctx, dialer, addr, target{
		proto: API, name: nameQuorum, now: now,
		verify: func(chain []*x509.Certificate, now time.Time) (identity.Peer, error) {
			root, err := rootKey(chain)
			if err != nil {
				return identity.Peer{}, err
			}
			peer, err := verifyServer(chain, fleet.IDOf(root), fleet.RoleQuorum, "", now)
			if err != nil {
				return identity.Peer{}, err
			}
			seen = Seen{Root: root, Name: identity.RootName(chain[len(chain)-1]), Node: peer.Node}
			return peer, nil
		},
	})
	if err != nil {
		return Seen{}, err
	}
	_ = conn.Close() // the handshake is all that was needed; the host may have closed first
	return seen, nil
}

// DialJoin opens a joiner's connection to any host of the fleet whose root
// public key has the given SHA-256. Peer says whether a quorum host or an
// ordinary one answered; an enrollment may be sent only to the former.
func DialJoin(ctx context.Context, dialer DialFunc, addr string, root fleet.Digest, now func() time.Time) (*Conn, error) {
	c, _, err := dialJoin(ctx, dialer, addr, now, func(key fleet.PublicKey) error {
		if fleet.Sum(key[:]) != root {
			return fleet.Errorf(fleet.Unauthenticated, "it belongs to another fleet (root fingerprint %s) than the join token", key.Fingerprint()).
				WithHint("check the addresses in the join token, or create a new token in the intended fleet")
		}
		return nil
	})
	return c, err
}

// DialAny opens a join connection to discover which fleet is at addr. The peer is not checked
// against a known root key, so nothing sensitive may be sent on the connection.
func DialAny(ctx context.Context, dialer DialFunc, addr string, now func() time.Time) (*Conn, fleet.PublicKey, error) {
	return dialJoin(ctx, dialer, addr, now, func(fleet.PublicKey) error { return nil })
}

// dialJoin dials a host of a fleet whose root key is accepted.
func dialJoin(ctx context.Context, dialer DialFunc, addr string, now func() time.Time,
	accept func(root fleet.PublicKey) error) (_ *Conn, root fleet.PublicKey, _ error) {
	c, err := dial(ctx, dialer, addr, target{
		proto: Join, name: nameJoin, now: now,
		verify: func(chain []*x509.Certificate, now time.Time) (_ identity.Peer, err error) {
			if root, err = rootKey(chain); err != nil {
				return identity.Peer{}, err
			}
			if err = accept(root); err != nil {
				return identity.Peer{}, err
			}
			return identity.VerifyChain(chain, fleet.IDOf(root), now)
		},
	})
	return c, root, err
}

// target describes the peer that a dial expects.
type target struct {
	proto  Proto
	name   string           // SNI
	own    *tls.Certificate // client certificate, or nil
	now    func() time.Time // nil: time.Now
	verify func(chain []*x509.Certificate, now time.Time) (identity.Peer, error)
}

func dial(ctx context.Context, dialer DialFunc, addr string, to target) (*Conn, error) {
	if dialer == nil {
		dialer = new(net.Dialer).DialContext
	}
	if to.now == nil {
		to.now = time.Now
	}

	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := dialer(ctx, "tcp", addr)
	if err != nil {
		return nil, connectError(addr, err)
	}
	switch to.proto {
	case Session:
		raw = readAheadConn{raw, bufio.NewReaderSize(raw, readAhead)}
	case Duplex:
		raw = &smallRecordConn{Conn: raw}
	}

	var peer identity.Peer
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS13,
		Time:       to.now,
		ServerName: to.name,
		NextProtos: []string{string(to.proto)},
		// Host names are not used. VerifyConnection checks the chain, role and node instead, on every
		// handshake.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			if Proto(cs.NegotiatedProtocol) != to.proto {
				return fleet.Errorf(fleet.Unavailable, "it does not support %s", to.proto)
			}
			var err error
			peer, err = to.verify(cs.PeerCertificates, to.now())
			return err
		},
	}
	if to.own != nil {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return to.own, nil }
	}

	conn := tls.Client(raw, cfg)
	began := time.Now()
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close() // return the handshake error instead
		if isHandshakeTimeout(err, time.Since(began)) {
			return nil, fleet.Errorf(fleet.Unavailable, "host at %s: %w: %w", addr, ErrHandshakeStalled, err)
		}
		return nil, dialError(addr, err)
	}
	return newConn(conn, peer, to.proto), nil
}

// ErrHandshakeStalled is wrapped by a dial error if the port is open, but one side gave up waiting
// for the other. The handshake has a connection's first large packets, so this is the symptom of an
// MTU black hole. A process that hangs has the same effect.
var ErrHandshakeStalled = errors.New("TLS handshake stalled")

// stallTime separates a server that rejects a connection from one whose handshake timeout closes it.
const stallTime = 3 * time.Second

// isHandshakeTimeout reports whether a handshake failed because either side stopped waiting.
func isHandshakeTimeout(err error, waited time.Duration) bool {
	gaveUp := fleet.HungUp(err) || errors.Is(err, context.DeadlineExceeded)
	return gaveUp && waited >= stallTime
}

// connectError wraps a dial error without repeating the address.
func connectError(addr string, err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = op.Err // OpError's text repeats the address
	}
	return fleet.Errorf(fleet.Unavailable, "connect to %s: %w", addr, err)
}

// noProtocol is TLS's alert no_application_protocol (RFC 7301).
const noProtocol tls.AlertError = 120

// ErrOtherProtocol is wrapped by a dial error if the host responds but does not serve the
// requested protocol, because it lacks the role.
var ErrOtherProtocol = errors.New("it does not support this protocol")

// dialError adds the host's address to err, preserving its kind and hint.
func dialError(addr string, err error) error {
	if kind := fleet.KindOf(err); kind != fleet.Other {
		return fleet.Errorf(kind, "host at %s: %w", addr, err)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" { // a TLS alert from the peer
		if op.Err.Error() == noProtocol.Error() { // its type is not exported
			return fleet.Errorf(fleet.Unavailable, "host at %s refused the connection: %w", addr, ErrOtherProtocol).
				WithHint("it may not have the requested role, or may not be the intended host")
		}
		return fleet.Errorf(fleet.Unavailable, "host at %s refused the connection: %w", addr, op.Err).
			WithHint("it may not have the requested role, or may not be the intended host")
	}
	return fleet.Errorf(fleet.Unavailable, "host at %s: TLS handshake: %w", addr, err)
}

func verifyServer(chain []*x509.Certificate, id fleet.ID, want fleet.Role, node fleet.NodeID,
	now time.Time) (identity.Peer, error) {
	root, err := rootKey(chain)
	if err != nil {
		return identity.Peer{}, err
	}
	if fleet.IDOf(root) != id {
		return identity.Peer{}, fleet.Errorf(fleet.Unauthenticated, "it belongs to another fleet (root fingerprint %s)",
			root.Fingerprint()).WithHint("the address may be wrong, or your credential may be for another fleet: check it with fleet context ls")
	}

	peer, err := identity.VerifyChain(chain, id, now)
	if err != nil {
		return identity.Peer{}, err
	}
	if peer.Role != want || (node != "" && peer.Node != node) {
		return identity.Peer{}, fleet.Errorf(fleet.Unauthenticated, "it presented the %s identity of %s, not the %s identity of %s",
			peer.Role, peer.Node, want, orAny(node))
	}
	return peer, nil
}

func orAny(node fleet.NodeID) string {
	if node == "" {
		return "any host"
	}
	return string(node)
}

// rootKey is the first root key that the last certificate of a chain claims. It
// proves nothing before VerifyChain; it lets an error name the other fleet.
func rootKey(chain []*x509.Certificate) (fleet.PublicKey, error) {
	if len(chain) == 0 {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Unauthenticated, "it presented no certificate")
	}
	key, err := identity.FirstRootKey(chain[len(chain)-1])
	if err != nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Unauthenticated, "its certificates are not fleet certificates")
	}
	return key, nil
}
