// Package filecopy copies files from an operator's client to hosts, and collects them from hosts.
//
// A copy is a command. Its signed parameters have the digest of a Manifest, which lists each chunk's
// checksum, and a Route. The client sends the data to one host, and hosts pass on each chunk as soon
// as they have verified it. A host serves only the hosts on the route, and tries other senders if
// one fails. It trusts none of them.
//
// There is no chunk store. A host writes to partial files beside their destinations, serves from
// those, and renames them when all are complete. Resuming is the same as starting: a host checks
// what the old and partial files contain, and asks for the rest.
//
// Collecting uses the same sender and receiver in the other direction, with an untrusted manifest.
package filecopy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// Host is what copies need of their host.
type Host interface {
	ID() fleet.NodeID
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	File(name string) string
	Life() context.Context
	Log(component string) *slog.Logger
}

// Admit waits for the client that has a key, and shows it the ticket.
type Admit func(ctx context.Context, key fleet.PublicKey, ticket []byte) (net.Conn, error)

const (
	// startTimeout is how long a peer's request waits for the command to start on this host.
	startTimeout = 10 * time.Second

	// A host serves its newest finished copies for a while, because its receivers may be slower.
	lingerTime = 15 * time.Minute
	maxLinger  = 16
	lingerSize = 1 << 20 // total bytes of retained manifests, not counting the newest
)

// Task identifies the command that a copy belongs to.
type Task struct {
	Command fleet.CommandID
	Ticket  []byte    // shown to the client
	Stdout  io.Writer // receives the report
}

// Peer is a host's end of the protocol. It receives copies, and passes their data on to other peers.
type Peer struct {
	host     Host
	admit    Admit
	partials partialFiles

	mu       sync.Mutex // guards what follows
	offers   map[fleet.CommandID]routedOffer
	finished []fleet.CommandID // the newest first
	added    chan struct{}     // closed and replaced when an offer is added
}

type routedOffer struct {
	*offer
	route Route
}

// NewPeer returns the Peer for h.
func NewPeer(h Host, admit Admit) *Peer {
	return &Peer{
		host:     h,
		admit:    admit,
		partials: partialFiles{host: h},
		offers:   map[fleet.CommandID]routedOffer{},
		added:    make(chan struct{}),
	}
}

// Sweep removes the partial files of abandoned copies.
func (p *Peer) Sweep(now time.Time) error { return p.partials.sweep(now) }

// Serve answers one request of another peer, and closes conn.
func (p *Peer) Serve(ctx context.Context, conn net.Conn, peer fleet.NodeID) error {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	conn.SetDeadline(time.Now().Add(readTimeout))
	var req request
	if err := wire.ReadMessage(conn, maxRequest, &req); err != nil {
		return err
	}

	o := p.awaitOffer(ctx, req.Command)
	if _, _, named := o.route.find(peer); !named {
		return writeRecord(conn, recordError, []byte("the peer is not serving this copy to this host"))
	}
	return o.answer(ctx, conn, &req)
}

func (p *Peer) awaitOffer(ctx context.Context, id fleet.CommandID) routedOffer {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	for {
		p.mu.Lock()
		o := p.offers[id]
		added := p.added
		p.mu.Unlock()
		if o.offer != nil || ctx.Err() != nil {
			return o
		}
		select {
		case <-added:
		case <-ctx.Done():
		}
	}
}

// publish lets the hosts on a route ask for an offer, until some time after finish is called.
func (p *Peer) publish(id fleet.CommandID, o routedOffer) (finish func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.offers[id] = o
	close(p.added)
	p.added = make(chan struct{})
	return func() { p.linger(id) }
}

// linger keeps the offer of a finished copy for lingerTime, and drops older ones that exceed the limits.
func (p *Peer) linger(id fleet.CommandID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	kept := []fleet.CommandID{id}
	size := 0
	for _, older := range p.finished {
		if o := p.offers[older]; o.offer != nil {
			size += o.manifestSize()
		}
		if len(kept) < maxLinger && size <= lingerSize {
			kept = append(kept, older)
		} else {
			delete(p.offers, older)
		}
	}
	p.finished = kept

	time.AfterFunc(lingerTime, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.offers, id)
	})
}
