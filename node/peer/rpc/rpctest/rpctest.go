// Package rpctest connects the hosts of a test with node/peer/rpc over net.Pipe. It uses the
// real method table, needs no ports, keys or TLS, and works in virtual time.
package rpctest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/listeners"
	"fleet/node/peer/rpc"
)

// Net is an in-memory network of hosts. The zero value is an empty network.
type Net struct {
	mu    sync.Mutex // guards hosts
	hosts map[fleet.NodeID]*listeners.Queue
}

// Serve runs a host's RPC server until the test ends or stop is called.
func (n *Net) Serve(t *testing.T, node fleet.NodeID, register func(*rpc.Server)) (stop func()) {
	t.Helper()
	s := rpc.NewServer(slog.New(slog.DiscardHandler), rpc.Methods, func(c net.Conn) (identity.Peer, bool) {
		known, ok := c.(conn)
		return known.peer, ok
	})
	register(s)

	l := listeners.NewQueue(&net.TCPAddr{}, 0)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.hosts == nil {
		n.hosts = map[fleet.NodeID]*listeners.Queue{}
	}
	n.hosts[node] = l

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx, l) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("%s: Serve: %v", node, err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// Client returns a client with the given identity. It is closed when the test ends.
func (n *Net) Client(t *testing.T, as identity.Peer) *rpc.Client {
	c := rpc.NewClient(func(ctx context.Context, node fleet.NodeID, _ fleet.Role) (net.Conn, error) {
		n.mu.Lock()
		l := n.hosts[node]
		n.mu.Unlock()
		if l == nil {
			return nil, errRefused
		}
		ours, theirs := net.Pipe()
		if !l.Offer(ctx, conn{theirs, as}) {
			return nil, cmp.Or(ctx.Err(), errRefused)
		}
		return ours, nil
	})

	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("close the client of %s: %v", as.Node, err)
		}
	})
	return c
}

var errRefused = errors.New("connection refused")

// conn is a connection with the identity of the dialer.
type conn struct {
	net.Conn
	peer identity.Peer
}
