// Package rendezvous connects a client to a host for a session (node/feature/session). The
// connection uses end-to-end TLS, even if a voter relays it.
//
// A session is a command of the built-in document Document, whose only step accepts one
// connection. The operator signs the host's name and ID, the account, and a key that the
// client generated for this session. Both sides authenticate before any session data is sent:
//
//   - The host presents the agent key from which its ID is derived, and the ticket.
//     With it, k voters attest that an operator requested exactly this session, and
//     that this ID has this name (raftfsm checks the pair). A voter therefore cannot
//     impersonate the host, whether it lies about names or relays the connection.
//   - The client signs the TLS channel binding with the key that the ticket names.
//     The host accepts only one such connection.
//
// The ticket and the connection can arrive in either order, because the client connects while
// the command is still being committed.
//
// Without a quorum, the root key can authorize a session instead: see emergency.go.
package rendezvous

import (
	"crypto/tls"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

// Document is the built-in document of sessions, Action its only step.
const (
	Document = entry.SessionDocument
	Action   = "fleet:session"
)

const (
	maxHello   = 1 << 10
	maxWelcome = 16 << 10
	helloTime  = 5 * time.Second // timeout for the hello, after the TLS handshake

	// maxWaiting limits the connections that are waiting for a ticket. matchTimeout is how long a
	// connection waits for its ticket, and a ticket for its connection.
	maxWaiting   = 256
	matchTimeout = 30 * time.Second
)

// hello is the client's only frame before the session.
type hello struct {
	Key       fleet.PublicKey `msgpack:"k"`
	Signature []byte          `msgpack:"s"`           // Key's signature over the TLS channel binding
	Framed    bool            `msgpack:"f,omitempty"` // offers the framed protocol of package session
}

// Welcome is the host's only frame before the session.
type Welcome struct {
	Ticket  []byte `msgpack:"t"`           // ticket.Signed: the quorum's order for this session
	HostKey []byte `msgpack:"h"`           // the SSH host key, in SSH wire format
	Framed  bool   `msgpack:"f,omitempty"` // the framed protocol follows instead of SSH
}

// binding returns the TLS channel binding, which ties a hello to one connection.
func binding(state tls.ConnectionState) ([]byte, error) {
	b, err := state.ExportKeyingMaterial("EXPORTER-fleet-session", nil, 32)
	if err != nil {
		return nil, fmt.Errorf("bind to the connection: %w", err)
	}
	return b, nil
}

// Handshake is the client's side. Its fields describe the session that the client requested.
type Handshake struct {
	Key        identity.PrivateKey // generated for this session
	Node       fleet.NodeID
	Document   fleet.Digest
	Parameters fleet.Digest // as in the committed command
	Account    string       // empty is root
	Trust      *identity.Trust
	Framed     bool // offer the framed protocol, which hosts before 0.4.0 ignore

	Targets [32]byte // the ticket.Root of a command on several hosts; zero if Node is the only one
}

// SendHello identifies the session on a connection from transport.DialSession.
func (v *Handshake) SendHello(conn *transport.Conn) error {
	bound, err := binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	h := hello{Key: v.Key.Public(), Signature: v.Key.Sign(identity.UseSession, bound), Framed: v.Framed}
	return wire.WriteFrame(conn, wire.MustMarshal(h))
}

// AwaitWelcome reads the host's welcome, and verifies that k voters signed its ticket for
// exactly this session. The connection then carries the session.
func (v *Handshake) AwaitWelcome(conn *transport.Conn) (*Welcome, error) {
	b, err := wire.ReadFrame(conn, maxWelcome)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the host closed the connection before the session started: %w", err)
	}
	var w Welcome
	if err := wire.Unmarshal(b, &w); err != nil {
		return nil, fmt.Errorf("invalid session greeting from the host: %w", err)
	}

	signed, err := ticket.ParseSigned(w.Ticket)
	if err != nil {
		return nil, err
	}
	t, err := signed.Verify(v.Trust)
	if err != nil {
		return nil, err
	}

	namesHost := t.Root == v.Targets || ticket.VerifyPath(t.Root, t.Targets, 0, v.Node, nil)
	sameRequest := t.Document == v.Document && t.Parameters == v.Parameters && t.RunAs == v.Account
	if !sameRequest || !namesHost {
		return nil, fleet.Errorf(fleet.Denied, "the host presented a ticket for a different session")
	}
	return &w, nil
}
