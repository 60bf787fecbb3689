package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
)

// Backoff after Accept fails, for example when out of file descriptors or memory.
const (
	firstPause = 5 * time.Millisecond
	longPause  = time.Second
)

func (t *Transport) acceptLoop(ctx context.Context, handshakes *sync.WaitGroup) error {
	backoff := sleep.Backoff{First: firstPause, Max: longPause}
	for {
		raw, err := t.cfg.Listener.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			t.cfg.Logger.Error("accept failed", "err", err)
			if !backoff.Wait(ctx) {
				return nil
			}
			continue
		}
		backoff.Reset()

		slot := t.limits.reserveSlot(raw.RemoteAddr())
		if slot == nil {
			t.refused.Add(1)
			_ = raw.Close() // nothing has been sent yet
			continue
		}
		handshakes.Go(func() { t.serve(ctx, raw, slot) })
	}
}

// Take serves an outbound connection as if it had been accepted on the port. The other host
// uses it to proxy a client to this one. Take returns after the handshake.
func (t *Transport) Take(ctx context.Context, raw net.Conn) error {
	slot := t.limits.reserveSlot(raw.RemoteAddr())
	if slot == nil {
		t.refused.Add(1)
		return errors.Join(errOverLimit, raw.Close())
	}
	t.serve(ctx, raw, slot)
	return nil
}

// serve performs the handshake and passes the connection to its protocol's listener.
func (t *Transport) serve(ctx context.Context, raw net.Conn, slot *slot) {
	running := ctx // a proxied connection outlives the handshake timeout
	ctx, cancel := context.WithTimeout(ctx, t.cfg.Limits.Handshake)
	defer cancel()

	hello := &helloConn{Conn: raw}
	h := &handshake{t: t, hello: hello}
	conn := tls.Server(hello, &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		Time:                   t.cfg.Now,
		GetConfigForClient:     h.configure,
	})
	err := t.handshakeInTurn(ctx, conn, hello)
	if hello.mute {
		// configure stopped the handshake, because the connection is for another host.
		t.proxy(running, hello, slot)
		return
	}
	if err != nil {
		t.failed.Add(1)
		t.refuse.Connection(t.cfg.Now(), raw.RemoteAddr(), h.proto, err)
		slot.leave()
		_ = raw.Close() // the handshake error is already logged
		return
	}

	// Free the chain, which is a quarter of an idle connection's memory. Peer has everything
	// needed from it.
	clear(conn.ConnectionState().PeerCertificates)

	c := newConn(conn, h.peer, h.proto)
	c.release = func() {
		t.untrack(c)
		slot.leave()
	}
	t.track(c)
	if !slot.assignToPeer(c.Proto, c.Peer) || !t.deliverToListener(c) {
		t.refused.Add(1)
		t.refuse.Connection(t.cfg.Now(), raw.RemoteAddr(), h.proto, errOverLimit)
		c.abort()
		return
	}
	t.accepted.Add(1)
}

// handshakeInTurn performs the handshake of conn, whose socket is hello. See turns.go.
func (t *Transport) handshakeInTurn(ctx context.Context, conn *tls.Conn, hello *helloConn) error {
	t.turns.take()
	defer t.turns.release()

	hello.turns = t.turns
	err := conn.HandshakeContext(ctx)
	hello.turns = nil
	return err
}

var (
	errOverLimit = errors.New("connection limit exceeded")
	errProtocols = fleet.Errorf(fleet.Invalid, "a client must offer exactly one protocol")
)

// handshake is the state of one inbound TLS handshake.
type handshake struct {
	t     *Transport
	hello *helloConn
	proto Proto
	peer  identity.Peer
}

// configure handles a ClientHello by choosing the certificate to present and the client
// authentication to require. Refusals that are safe to reveal to an unauthenticated client use
// the "no application protocol" alert.
func (h *handshake) configure(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if len(hello.SupportedProtos) == 1 && h.t.shouldProxy(Proto(hello.SupportedProtos[0]), hello.ServerName) {
		h.hello.mute = true
		return nil, errPassOn
	}
	h.hello.stopBuffering()

	if len(hello.SupportedProtos) != 1 {
		return nil, errProtocols
	}
	p := Proto(hello.SupportedProtos[0])
	r, known := table[p]
	var cert *tls.Certificate
	if known && h.t.hasListener(p) {
		cert = r.choose(hello.ServerName, h.t.cfg.Fleet, h.t.certificate)
	}
	if cert == nil {
		return refuseProtocol(h.t.cfg.Now), nil
	}

	h.proto = p
	cfg := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		Time:                   h.t.cfg.Now,
		NextProtos:             []string{string(p)},
		Certificates:           []tls.Certificate{*cert},
		VerifyConnection:       func(cs tls.ConnectionState) error { return h.verify(r, cs) },
	}
	if len(r.clients) > 0 {
		cfg.ClientAuth = tls.RequireAnyClientCert // verify does the rest
	}
	if p == Download && !slices.Contains(hello.SignatureSchemes, tls.Ed25519) {
		anonymous, err := anonymousCertificate()
		if err != nil {
			return nil, err
		}
		cfg.Certificates = []tls.Certificate{anonymous}
	}
	return cfg, nil
}

// refuseProtocol returns a configuration that matches no client's protocol, so crypto/tls
// sends the "no application protocol" alert. Returning an error from GetConfigForClient would
// send "internal error" instead.
func refuseProtocol(now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		SessionTicketsDisabled: true,
		Time:                   now,
		NextProtos:             []string{"none"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return nil, errProtocols // unreachable: ALPN negotiation fails first
		},
	}
}

func (h *handshake) verify(r rule, cs tls.ConnectionState) error {
	if Proto(cs.NegotiatedProtocol) != h.proto {
		return errProtocols
	}
	if len(r.clients) == 0 {
		if len(cs.PeerCertificates) != 0 {
			return fleet.Errorf(fleet.Denied, "unexpected client certificate on protocol %s", h.proto)
		}
		return nil
	}

	peer, err := identity.VerifyChain(cs.PeerCertificates, h.t.cfg.Fleet, h.t.cfg.Now())
	if err != nil {
		return err
	}
	if !slices.Contains(r.clients, peer.Role) {
		return fleet.Errorf(fleet.Denied, "the %s identity of %s may not open %s", peer.Role, peer.Node, h.proto)
	}
	if err := h.t.admit(h.proto, peer); err != nil {
		return err
	}
	h.peer = peer
	return nil
}

// anonymousCertificate is for the download of a join script.
var anonymousCertificate = sync.OnceValues(func() (tls.Certificate, error) { return identity.AnonymousCertificate(nameDownload) })
