package sessionbroker

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/protocol/sessionwire"
	"fleet/node/transport"
	"fleet/node/trust/ticket"
)

const address = "10.0.0.1:7790"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// world is a fleet with three voters, two of which must sign, and one host.
type world struct {
	t      *testing.T
	net    *memnet.Network
	fleet  fleet.ID
	root   identity.PrivateKey
	voters []identity.PrivateKey
	trust  *identity.Trust

	issuer identity.PrivateKey // the first voter's
	issDER []byte
	host   fleet.NodeID
	cert   tls.Certificate
}

func newWorld(t *testing.T) *world {
	root, agent := must(identity.GenerateKey()), must(identity.GenerateKey())
	w := &world{t: t, root: root, net: memnet.New(1), fleet: fleet.IDOf(root.Public()), issuer: must(identity.GenerateKey()), host: fleet.NodeIDOf(agent.Public())}
	w.trust = &identity.Trust{Fleet: w.fleet, Epoch: 1, Version: 1, K: identity.ThresholdFor(3)}
	for range 3 {
		key := must(identity.GenerateKey())
		w.voters = append(w.voters, key)
		w.trust.Voters = append(w.trust.Voters, identity.TrustVoter{Node: fleet.NodeIDOf(must(identity.GenerateKey()).Public()), Key: key.Public()})
	}
	now := time.Now()
	rootDER := must(identity.NewRootCertificate(root, "test", now))
	w.issDER = must(identity.IssueIssuer(root, rootDER, w.trust.Voters[0].Node, w.issuer.Public(), now))
	w.cert = identity.TLSCertificate(agent, must(identity.IssueAgent(w.issuer, w.issDER, w.host, agent.Public(), now)), w.issDER, rootDER)
	return w
}

// serve starts a matcher on a host that presents cert.
func (w *world) serve(cert *tls.Certificate) *matcher {
	at := w.net.Host("10.0.0.1")
	tr := must(transport.New(transport.Config{
		Fleet: w.fleet, Listener: must(at.Listen("tcp", 7790)), Packet: must(at.ListenPacket(7790)), Dial: at.DialContext,
		Agent: func() *tls.Certificate { return cert }, Quorum: func() *tls.Certificate { return nil }, Logger: slog.New(slog.DiscardHandler),
	}))
	d, sessions := newMatcher(), tr.Listener(transport.Session)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- tr.Run(ctx) }()
	go func() { ended <- d.serve(ctx, sessions, slog.New(slog.DiscardHandler)) }()
	w.t.Cleanup(func() {
		cancel()
		for range 2 {
			if err := <-ended; err != nil {
				w.t.Error(err)
			}
		}
	})
	return d
}

func (w *world) dial() (*transport.Conn, error) {
	return transport.DialSession(w.t.Context(), w.net.Host("10.0.0.9").DialContext, address, w.fleet, w.host, nil)
}

// handshake returns a client's Handshake and the matching command.
func (w *world) handshake() (*sessionwire.Handshake, *fleet.Command) {
	c := &fleet.Command{
		ID: "01234567-89ab-cdef-0123-456789abcdef", Attempt: 1, DocumentName: sessionwire.Document, DocumentVersion: "1",
		Document: fleet.Sum([]byte("document")), ParametersDigest: fleet.Sum([]byte("parameters")), RunAs: "deploy",
		Targets: []fleet.NodeID{w.host}, Created: 1, NotAfter: 3, Expires: 4, Mint: fleet.Mint{N: 1, NotBefore: 2},
		MaxConcurrency: fleet.Unlimited, MaxErrors: fleet.Unlimited,
	}
	return &sessionwire.Handshake{
		Key: must(identity.GenerateKey()), Node: w.host, Document: c.Document, Parameters: c.ParametersDigest, Account: c.RunAs, Trust: w.trust,
	}, c
}

// order returns the ticket of a command, signed by the given voters.
func (w *world) order(c *fleet.Command, voters ...identity.PrivateKey) []byte {
	s := &ticket.Signed{Ticket: ticket.ForCommand(c, w.fleet, w.trust.Epoch).Bytes()}
	for _, v := range voters {
		s.Signatures = append(s.Signatures, ticket.Sign(v, s.Ticket))
	}
	return s.Encode()
}

// An attacker with all of one voter's keys can issue host certificates, but cannot impersonate
// another host's ID.
func TestHostCannotBeImpersonated(t *testing.T) {
	w := newWorld(t)
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	forged := tls.Certificate{PrivateKey: private, Certificate: append([][]byte{
		// A copy of the host's certificate, with a different key.
		must(x509.CreateCertificate(rand.Reader, must(x509.ParseCertificate(w.cert.Certificate[0])), must(x509.ParseCertificate(w.issDER)), public, w.issuer.Signer())),
	}, w.cert.Certificate[1:]...)}
	w.serve(&forged)
	if _, err := w.dial(); fleet.KindOf(err) != fleet.Unauthenticated {
		t.Errorf("a host with another key: %v", err)
	}
}

// A voter that lies about names can direct the client to its own host. That host has a valid
// ID, but no ticket from k voters for this session.
func TestClientVerifiesTicket(t *testing.T) {
	w := newWorld(t)
	d := w.serve(&w.cert)
	both := w.voters[:2]
	for _, c := range []struct {
		name   string
		change func(*fleet.Command)
		voters []identity.PrivateKey
		want   string // substring of the error; empty if the ticket is accepted
	}{
		{"as asked", func(*fleet.Command) {}, both, ""},
		{"signed by one voter", func(*fleet.Command) {}, w.voters[:1], "sign"},
		{"signed twice by one voter", func(*fleet.Command) {}, []identity.PrivateKey{w.voters[0], w.voters[0]}, "sign"},
		{"for another program", func(c *fleet.Command) { c.ParametersDigest[0]++ }, both, "a different session"},
		{"for another account", func(c *fleet.Command) { c.RunAs = "" }, both, "a different session"},
		{"of another document", func(c *fleet.Command) { c.Document[0]++ }, both, "a different session"},
		{"for another host", func(c *fleet.Command) { c.Targets = []fleet.NodeID{w.trust.Voters[0].Node} }, both, "a different session"},
	} {
		t.Run(c.name, func(t *testing.T) {
			v, command := w.handshake()
			c.change(command)
			go func() {
				_, _ = d.admit(t.Context(), v.Key.Public(), sessionwire.Welcome{Ticket: w.order(command, c.voters...)})
			}() // the client side checks the result
			conn, err := w.dial()
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close() //nolint:errcheck // test cleanup
			testcheck.NoError(t, v.SendHello(conn))
			_, err = v.AwaitWelcome(conn)
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%v, want %q", err, c.want)
			}
		})
	}
}

// The host admits only the client that the ticket names. It rejects one with another key, and
// one that claims the right key without holding it.
func TestOnlyTicketedClientIsAdmitted(t *testing.T) {
	w := newWorld(t)
	d := w.serve(&w.cert)
	v, command := w.handshake()
	type entered struct {
		conn *transport.Conn
		err  error
	}
	in := make(chan entered, 1)
	go func() {
		conn, err := d.admit(t.Context(), v.Key.Public(), sessionwire.Welcome{Ticket: w.order(command, w.voters...)})
		in <- entered{conn.Conn, err}
	}()

	other, _ := w.handshake()
	stranger := must(w.dial())
	defer stranger.Close() //nolint:errcheck // test cleanup
	testcheck.NoError(t, other.SendHello(stranger))

	liar := must(w.dial())
	defer liar.Close() //nolint:errcheck // test cleanup
	testcheck.NoError(t, claim(liar, v.Key.Public(), other.Key))
	if _, err := v.AwaitWelcome(liar); fleet.KindOf(err) != fleet.Unavailable {
		t.Errorf("client without the private key: %v", err)
	}
	select {
	case e := <-in:
		t.Fatalf("the wrong client was admitted: %v", e.err)
	default:
	}

	right := must(w.dial())
	testcheck.NoError(t, v.SendHello(right))
	if _, err := v.AwaitWelcome(right); err != nil {
		t.Fatal(err)
	}
	e := <-in
	if e.err != nil {
		t.Fatal(e.err)
	}
	if e.conn.RemoteAddr().String() != right.LocalAddr().String() {
		t.Errorf("admitted %s, want %s", e.conn.RemoteAddr(), right.LocalAddr())
	}
	_ = e.conn.Close() // the test is done with it
	_ = right.Close()
}

// tappedConn records all traffic, as a relay could.
type tappedConn struct {
	net.Conn
	mu  sync.Mutex // guards all
	all []byte
}

func (h *tappedConn) keep(b []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.all = append(h.all, b...)
}

func (h *tappedConn) Read(b []byte) (int, error) {
	n, err := h.Conn.Read(b)
	h.keep(b[:n])
	return n, err
}

func (h *tappedConn) Write(b []byte) (int, error) {
	h.keep(b)
	return h.Conn.Write(b)
}

// A relay can read neither the session's data nor its handshake.
func TestRelayCannotReadSession(t *testing.T) {
	w := newWorld(t)
	d := w.serve(&w.cert)
	v, command := w.handshake()
	order := w.order(command, w.voters...)
	const asked, answer = "what is the password?", "it is correct horse"
	go func() { // ends with the connection
		conn, err := d.admit(t.Context(), v.Key.Public(), sessionwire.Welcome{Ticket: order})
		if err != nil {
			return // the client side reports the failure
		}
		b := make([]byte, len(asked))
		if _, err := io.ReadFull(conn, b); err == nil && string(b) == asked {
			_, _ = io.WriteString(conn, answer)
		}
	}()
	var tap *tappedConn
	conn, err := transport.DialSession(t.Context(), func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := w.net.Host("10.0.0.9").DialContext(ctx, network, addr)
		tap = &tappedConn{Conn: c}
		return tap, err
	}, address, w.fleet, w.host, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // test cleanup
	testcheck.NoError(t, v.SendHello(conn))
	if _, err := v.AwaitWelcome(conn); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, asked); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(answer))
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != answer {
		t.Fatalf("%q, %v", got, err)
	}
	tap.mu.Lock()
	defer tap.mu.Unlock()
	key := v.Key.Public()
	for what, clear := range map[string][]byte{"the question": []byte(asked), "the answer": []byte(answer), "the ticket": order[:64], "the program's key": key[:]} {
		if bytes.Contains(tap.all, clear) {
			t.Errorf("the relay can read %s", what)
		}
	}
	if len(tap.all) < len(order)+len(asked)+len(answer) {
		t.Errorf("only %d bytes were captured", len(tap.all))
	}
}

// claim sends a hello that names one key but is signed with another.
func claim(conn *transport.Conn, key fleet.PublicKey, signer identity.PrivateKey) error {
	bound, err := sessionwire.Binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	return wire.WriteFrame(conn, wire.MustMarshal(sessionwire.Hello{Key: key, Signature: signer.Sign(identity.UseSession, bound)}))
}

// Released clients accept only the Ed25519 key, but would choose the other if it were offered.
func TestECDSAKeyOnlyOnRequest(t *testing.T) {
	w := newWorld(t)
	d := w.serve(&w.cert)
	for _, asks := range []bool{true, false} {
		v, command := w.handshake()
		v.ECDSA = asks
		conn := must(w.dial())
		testcheck.NoError(t, v.SendHello(conn))
		admitted, err := d.admit(t.Context(), v.Key.Public(), sessionwire.Welcome{Ticket: w.order(command, w.voters...), ECDSAKey: []byte{1}})
		testcheck.NoError(t, err)
		welcome, err := v.AwaitWelcome(conn)
		testcheck.NoError(t, err)
		if admitted.ecdsa != asks || (welcome.ECDSAKey != nil) != asks {
			t.Errorf("the client asks: %t; the host offers it: %t, and sent %v", asks, admitted.ecdsa, welcome.ECDSAKey)
		}
		testcheck.NoError(t, admitted.Close())
	}
}

// A side that runs 0.3.0 never sets Framed.
func TestFramedNeedsBothSides(t *testing.T) {
	w := newWorld(t)
	d := w.serve(&w.cert)
	for _, c := range []struct{ client, host bool }{{true, true}, {true, false}, {false, true}} {
		v, command := w.handshake()
		v.Framed = c.client
		conn := must(w.dial())
		testcheck.NoError(t, v.SendHello(conn))
		admitted, err := d.admit(t.Context(), v.Key.Public(), sessionwire.Welcome{Ticket: w.order(command, w.voters...), Framed: c.host})
		testcheck.NoError(t, err)
		welcome, err := v.AwaitWelcome(conn)
		testcheck.NoError(t, err)
		if want := c.client && c.host; admitted.framed != want || welcome.Framed != want {
			t.Errorf("%+v: framed on the host: %t, on the client: %t", c, admitted.framed, welcome.Framed)
		}
		testcheck.NoError(t, admitted.Close())
	}
}
