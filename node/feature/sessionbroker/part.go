package sessionbroker

// This file accepts the connections of sessions, and step.go serves them. An ordinary session
// reaches the host in two halves:
//
//   - The voters, the servers that hold the fleet's state, send a command with a signed ticket. Its
//     step names the public key of the client that may log in.
//   - The client opens a connection, and proves that it has that key.
//
// The matcher pairs the two. The step then serves SSH on that connection, and lasts as long as the
// session. Meanwhile, the host sends the recording to the voters, and keeps asking them whether the
// operator still has access.

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet/node/feature/inventory"
	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
	"fleet/node/spec/association"
	"fleet/node/system/process"
	"fleet/node/transport"
)

// Host is the host that sessions run on.
type Host interface {
	Listener(p transport.Proto) net.Listener
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	Take(conn net.Conn) error
	Voters() []fleet.NodeID
	Name() string
	Key() identity.PrivateKey
	RPC() *rpc.Client
	Log(component string) *slog.Logger
	Now() time.Time
	ID() fleet.NodeID
	RootKey(certificate []byte) (fleet.PublicKey, error)
	File(name string) string
	InFleet() context.Context
	LookupUser(name string) (process.Account, error)
	RunProcess(ctx context.Context, spec process.Spec) (process.Exit, error)
	RecordingPolicies() []association.Recording
	ConfirmRecordingPolicies(ctx context.Context) ([]association.Recording, error)
	AddCollector(c inventory.Collector)
}

// Part admits clients and serves their sessions.
type Part struct {
	host Host

	policy Policy

	matcher *matcher

	// The SSH host keys, which clients receive in the Welcome.
	key, ecdsaKey func() ssh.Signer

	spool func() *recordings.Spool // holds session reports until the voters have them

	lastDrop atomic.Pointer[drop] // the last session whose transcript lost lines, for a warning
}

// NewPart returns the session server for h.
func NewPart(h Host, policy Policy) *Part {
	p := &Part{
		host:     h,
		policy:   policy,
		matcher:  newMatcher(),
		key:      sync.OnceValue(func() ssh.Signer { return serverKey(h.Key()) }),
		ecdsaKey: sync.OnceValue(func() ssh.Signer { return ecdsaServerKey(h.Key()) }),
	}

	sendReport := func(ctx context.Context, report *rpc.SessionReport) error {
		_, err := callVoter(ctx, h, rpc.MethodReportSession, report)
		return err
	}
	p.spool = sync.OnceValue(func() *recordings.Spool {
		return recordings.OpenSpool(h.File("session-spool"), sendReport, h.Now, h.Log("sessions"))
	})
	h.AddCollector(collector{p})
	return p
}

// Run accepts session connections until ctx is done.
func (p *Part) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var emergencyErr error
	wg.Go(func() { p.spool().Run(ctx) })
	wg.Go(func() {
		if emergencyErr = p.runEmergency(ctx); emergencyErr != nil {
			cancel()
		}
	})

	err := p.matcher.serve(ctx, p.host.Listener(transport.Session), p.host.Log("sessions"))
	cancel()
	wg.Wait()
	return errors.Join(err, emergencyErr)
}

// Admit waits for the client that holds key to connect, and presents the ticket to it. It
// serves steps other than sessions that need a client connection.
func (p *Part) Admit(ctx context.Context, key fleet.PublicKey, ticket []byte) (net.Conn, error) {
	conn, err := p.matcher.admit(ctx, key, sessionwire.Welcome{Ticket: ticket})
	if err != nil {
		return nil, err
	}
	return conn.Conn, nil
}
