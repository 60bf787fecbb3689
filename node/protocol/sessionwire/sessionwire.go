// Package sessionwire holds the messages with which a client and a host open a session, and the
// client's side of that exchange. node/feature/sessionbroker is the host's side, and explains what
// each end proves.
package sessionwire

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

// Limits of the exchange.
const (
	MaxHello     = 1 << 10
	MaxWelcome   = 16 << 10
	HelloTimeout = 5 * time.Second // timeout for the hello, after the TLS handshake

	// MatchTimeout is how long a connection waits for its ticket, and a ticket for its connection.
	MatchTimeout = 30 * time.Second
)

// Hello is the client's only frame before the session.
type Hello struct {
	Key       fleet.PublicKey `msgpack:"k"`
	Signature []byte          `msgpack:"s"`           // Key's signature over the TLS channel binding
	Framed    bool            `msgpack:"f,omitempty"` // offers the framed protocol of package sshframes

	// ECDSA asks for a second SSH host key, because the FIPS crypto policy omits Ed25519. A host must
	// not offer it otherwise: released clients would prefer it, but accept only Welcome.HostKey.
	ECDSA bool `msgpack:"e,omitempty"`
}

// Welcome is the host's only frame before the session.
type Welcome struct {
	Ticket  []byte `msgpack:"t"`           // ticket.Signed: the quorum's order for this session
	HostKey []byte `msgpack:"h"`           // the SSH host key, in SSH wire format
	Framed  bool   `msgpack:"f,omitempty"` // the framed protocol follows instead of SSH

	ECDSAKey []byte `msgpack:"e,omitempty"` // like HostKey; only if Hello.ECDSA asks for it
}

// Binding returns the TLS channel binding, which ties a hello to one connection.
func Binding(state tls.ConnectionState) ([]byte, error) {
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
	Framed     bool // offer the framed protocol
	ECDSA      bool // ask for an ECDSA host key too

	Targets [32]byte // the ticket.Root of a command on several hosts; zero if Node is the only one
}

// SendHello identifies the session on a connection from transport.DialSession.
func (v *Handshake) SendHello(conn *transport.Conn) error {
	bound, err := Binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	h := Hello{Key: v.Key.Public(), Signature: v.Key.Sign(identity.UseSession, bound), Framed: v.Framed, ECDSA: v.ECDSA}
	return wire.WriteFrame(conn, wire.MustMarshal(h))
}

// AwaitWelcome reads the host's welcome, and verifies that k voters signed its ticket for
// exactly this session. The connection then carries the session.
func (v *Handshake) AwaitWelcome(conn *transport.Conn) (*Welcome, error) {
	b, err := wire.ReadFrame(conn, MaxWelcome)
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
