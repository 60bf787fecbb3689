// Package transfer copies files from an operator's client to hosts, and collects them from hosts.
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
package transfer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/rendezvous"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/transport"
)

// Host is what copies need of their host.
type Host interface {
	ID() fleet.NodeID
	Listener(p transport.Proto) net.Listener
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

// Part runs the steps of copies, and serves their data to peers.
type Part struct {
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

// New returns the Part for h.
func New(h Host, admit Admit) *Part {
	return &Part{
		host:     h,
		admit:    admit,
		partials: partialFiles{host: h},
		offers:   map[fleet.CommandID]routedOffer{},
		added:    make(chan struct{}),
	}
}

// Run serves peers, and removes abandoned partial files.
func (p *Part) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var sweeping sync.WaitGroup
	defer sweeping.Wait()
	defer cancel()
	sweeping.Go(func() {
		for sleep.For(ctx, time.Hour) {
			if err := p.partials.sweep(time.Now()); err != nil {
				p.host.Log("copy").Warn("cannot remove the partial files of an abandoned copy", "err", err)
			}
		}
	})

	return rendezvous.Accept(ctx, p.host.Listener(transport.Copy), func(conn *transport.Conn) {
		if err := p.servePeer(ctx, conn, conn.Peer.Node); err != nil {
			p.host.Log("copy").Debug("a peer's request failed", "peer", conn.Peer.Node, "err", err)
		}
	})
}

// servePeer answers one request.
func (p *Part) servePeer(ctx context.Context, conn net.Conn, peer fleet.NodeID) error {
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

func (p *Part) awaitOffer(ctx context.Context, id fleet.CommandID) routedOffer {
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
func (p *Part) publish(id fleet.CommandID, o routedOffer) (finish func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.offers[id] = o
	close(p.added)
	p.added = make(chan struct{})
	return func() { p.linger(id) }
}

// linger keeps the offer of a finished copy for lingerTime, and drops older ones that exceed the limits.
func (p *Part) linger(id fleet.CommandID) {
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

// Plugins returns the actions.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		document.ActionCopy:       action(p.receive),
		document.ActionCopyV2:     action(p.receive),
		document.ActionCollect:    action(p.collect),
		document.ActionStoreFiles: action(p.store),
	}
}

type action func(ctx context.Context, t *runcmd.Task, o *Order) error

// Run implements runcmd.Plugin.
func (a action) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	o, err := parseOrder(t.Step)
	if !t.Account.Own { // the agent would use its own permissions
		err = errors.New("files cannot be copied as another user; set their owner instead")
	}
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}

	limited, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	err = a(limited, t, o)
	switch {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case limited.Err() != nil:
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("timed out after %s", o.Timeout)}
	}

	fmt.Fprintln(t.Stderr, err) // print the full error, since a long path can get the step's reason truncated
	if Retryable(err) {
		return runcmd.Outcome{State: fleet.Failed, Code: CodeRetry, Reason: err.Error()}
	}
	return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
}
