// Package rendezvous is how an operator's program and one host meet for a session
// (node/feature/session): over a TLS connection from end to end, whoever passes it on.
//
// A session is a command of the built-in document Document, whose only step takes
// one connection. The operator signs the host's name and ID, the account and a key
// that his program made for this session alone. Then both sides prove what they are
// before either says anything:
//
//   - The host shows the agent's key that its ID is made of, and the ticket: k
//     voters say that an operator asked for exactly this session, and that the host
//     of this ID has this name (raftfsm checks the pair). So neither a voter that
//     lies about names nor one that passes the bytes on can be taken for the host.
//   - The program signs this TLS connection with the key that the ticket names. The
//     host takes one such connection and no other.
//
// Host and program may arrive in either order: the connection is opened while the
// quorum still decides.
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
	helloTime  = 5 * time.Second // for the hello, once TLS stands

	// maxWaiting is how many connections wait for their ticket at once; patience is
	// how long one does, and how long a ticket waits for its connection.
	maxWaiting = 256
	patience   = 30 * time.Second
)

// hello is the program's only frame before the session.
type hello struct {
	Key       fleet.PublicKey `msgpack:"k"`
	Signature []byte          `msgpack:"s"` // by Key over the binding of this TLS connection
}

// Welcome is the host's only frame before the session.
type Welcome struct {
	Ticket  []byte `msgpack:"t"` // ticket.Signed: the quorum's order for this session
	HostKey []byte `msgpack:"h"` // with which the host's SSH server proves itself, as SSH writes public keys
}

// binding is what ties a hello to one TLS connection.
func binding(state tls.ConnectionState) ([]byte, error) {
	b, err := state.ExportKeyingMaterial("EXPORTER-fleet-session", nil, 32)
	if err != nil {
		return nil, fmt.Errorf("bind to the connection: %w", err)
	}
	return b, nil
}

// Visit is the program's side: what it asked the quorum for.
type Visit struct {
	Key        identity.PrivateKey // made for this session
	Node       fleet.NodeID
	Document   fleet.Digest
	Parameters fleet.Digest // as in the row of the command
	Account    string       // empty is root
	Trust      *identity.Trust

	Targets [32]byte // the ticket.Root of a command on several hosts; zero if Node is the only one
}

// Knock says for which session a connection is, which transport.DialSession opened.
func (v *Visit) Knock(conn *transport.Conn) error {
	bound, err := binding(conn.ConnectionState())
	if err != nil {
		return err
	}
	return wire.WriteFrame(conn, wire.MustMarshal(hello{Key: v.Key.Public(), Signature: v.Key.Sign(identity.UseSession, bound)}))
}

// Enter waits for the host's welcome and believes it only with the ticket of k
// voters for exactly this session. From then on the connection is the session's.
func (v *Visit) Enter(conn *transport.Conn) (*Welcome, error) {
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
	named := t.Root == v.Targets || ticket.VerifyPath(t.Root, t.Targets, 0, v.Node, nil)
	if t.Document != v.Document || t.Parameters != v.Parameters || t.RunAs != v.Account || !named {
		return nil, fleet.Errorf(fleet.Denied, "the host presented a ticket for a different session")
	}
	return &w, nil
}
