package sessionbroker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
	"fleet/node/transport"
)

// This file implements reverse connections to hosts that a client cannot dial. A quorum
// member, to which the host is already connected, asks the host to open another connection,
// and splices it to the client's. With a dedicated connection, a busy or stalled session
// blocks nothing else. It carries end-to-end TLS between client and host.

// ReverseDialer runs on quorum members, and has hosts connect back to them.
type ReverseDialer struct {
	host QuorumHost

	mu      sync.Mutex // guards awaited
	awaited map[dialKey]chan net.Conn
}

type dialKey struct {
	node  fleet.NodeID
	token [16]byte
}

// QuorumHost is the host that a ReverseDialer runs on.
type QuorumHost interface {
	ID() fleet.NodeID
	Listener(p transport.Proto) net.Listener
	QuorumRPC() *rpc.Client
	Log(component string) *slog.Logger
}

// NewReverseDialer returns the ReverseDialer for h.
func NewReverseDialer(h QuorumHost) *ReverseDialer {
	return &ReverseDialer{host: h, awaited: map[dialKey]chan net.Conn{}}
}

// Run accepts the requested reverse connections until ctx is done.
func (d *ReverseDialer) Run(ctx context.Context) error {
	return Accept(ctx, d.host.Listener(transport.Return), func(conn *transport.Conn) {
		if err := d.receive(conn); err != nil {
			d.host.Log("sessions").Debug("rejected a reverse connection", "peer", conn.Peer.Node, "err", err)
			_ = conn.Close() // closing tells the host
		}
	})
}

func (d *ReverseDialer) receive(conn *transport.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(sessionwire.HelloTimeout)); err != nil {
		return err
	}
	want := dialKey{node: conn.Peer.Node}
	if _, err := io.ReadFull(conn, want.token[:]); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	arrived := d.awaited[want]
	if arrived == nil {
		return fleet.Errorf(fleet.NotFound, "no pending request matches the connection's token")
	}
	delete(d.awaited, want)
	arrived <- conn // buffered, so this does not block
	return nil
}

// Reach asks a host to connect back, and returns that connection. It behaves like one to the
// host's port. source is the client's address.
func (d *ReverseDialer) Reach(ctx context.Context, node fleet.NodeID, source string) (net.Conn, error) {
	want := dialKey{node: node}
	if _, err := rand.Read(want.token[:]); err != nil {
		return nil, fmt.Errorf("generate a token: %w", err)
	}

	// Register first: the host dials before it answers the call.
	arrived := make(chan net.Conn, 1)
	d.mu.Lock()
	d.awaited[want] = arrived
	d.mu.Unlock()

	ctx, cancel := context.WithCancel(ctx)
	refused := make(chan error, 1)
	go func() { // ends with ctx
		req := &rpc.MeetRequest{At: d.host.ID(), Token: want.token, Source: source}
		_, err := rpc.MethodMeet.Call(ctx, d.host.QuorumRPC(), rpc.Agent(node), req)
		refused <- err
	}()
	defer cancel()

	for {
		select {
		case conn := <-arrived:
			return conn, nil
		case err := <-refused:
			if err == nil {
				refused = nil // the host has dialed; wait for the connection
				continue
			}
			d.forget(want, arrived)
			return nil, err
		case <-ctx.Done():
			d.forget(want, arrived)
			return nil, fleet.Errorf(fleet.Unavailable, "%s did not connect back: %w", node, context.Cause(ctx))
		}
	}
}

// forget cancels a pending request, and closes its connection if one has just arrived.
func (d *ReverseDialer) forget(want dialKey, arrived chan net.Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.awaited, want)
	select {
	case conn := <-arrived:
		_ = conn.Close() // never used
	default:
	}
}

// Answer registers the RPC handler through which quorum members request a reverse connection.
func (p *Part) Answer(s *rpc.Server) { rpc.MethodMeet.Handle(s, p.dialBackVoter) }

// dialBackVoter dials a voter, and serves the connection as if it were inbound.
func (p *Part) dialBackVoter(ctx context.Context, _ identity.Peer, req *rpc.MeetRequest) (*rpc.Empty, error) {
	if !slices.Contains(p.host.Voters(), req.At) {
		return nil, fleet.Errorf(fleet.Denied, "%s is not a voter", req.At)
	}

	conn, err := p.host.Dial(ctx, transport.Return, fleet.RoleAgent, req.At, fleet.RoleQuorum)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Write(req.Token[:]); err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	go func() { // ends with the handshake, which has a timeout
		if err := p.host.Take(relayed{conn, req.Source}); err != nil {
			p.host.Log("sessions").Warn("failed to accept a relayed client connection", "err", err)
		}
	}()
	return &rpc.Empty{}, nil
}

// relayed is a connection through a voter. Its remote address is the client's.
type relayed struct {
	net.Conn
	source string
}

// voterAddr replaces the client's address if the voter has not sent a valid one.
type voterAddr struct{ net.Addr }

func (r relayed) RemoteAddr() net.Addr {
	source, err := netip.ParseAddrPort(r.source)
	if err != nil {
		return voterAddr{r.Conn.RemoteAddr()}
	}
	return &net.TCPAddr{IP: source.Addr().AsSlice(), Port: int(source.Port())} // a zone is local to the voter
}

// Accept calls f for each connection of l until ctx is done. It then closes l and waits for f.
func Accept(ctx context.Context, l net.Listener, f func(*transport.Conn)) error {
	var open sync.WaitGroup
	defer open.Wait()
	stop := context.AfterFunc(ctx, func() { _ = l.Close() }) // unblocks Accept below
	defer stop()

	for {
		c, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return fmt.Errorf("accept: %w", err)
		}
		open.Go(func() { f(c.(*transport.Conn)) })
	}
}
