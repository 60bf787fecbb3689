// Package reverse keeps a connection open from a host to every voter, so that voters can call
// the host without dialing it (see Client in node/peer/rpc). There are at most five voters,
// and connecting to all of them lets a new leader reach the host immediately. The host's own
// calls use the same connections, so a voter has one per host.
package reverse

import (
	"context"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/lib/listeners"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

// Reconnect backoff. The first delay is jittered too, because the whole fleet reconnects when
// a voter restarts.
const (
	minPause     = time.Second
	maxPause     = 15 * time.Second
	healthyAfter = 30 * time.Second // a connection that lasted this long resets the backoff
)

// Host is the interface that Connections needs from the local host.
type Host interface {
	ID() fleet.NodeID
	Voters() []fleet.NodeID
	TrustChanged() <-chan struct{} // closed when the voters may have changed
	InFleet() context.Context      // canceled when the host leaves the fleet or stops
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	RPCServer() *rpc.Server
	RPC() *rpc.Client
	Log(component string) *slog.Logger
}

// Connections is the component that maintains a host's connections to the voters.
type Connections struct {
	host  Host
	tried chan struct{} // signaled, without blocking, after each connection attempt
}

// New returns the Connections for host.
func New(host Host) *Connections { return &Connections{host, make(chan struct{}, 8)} }

// AwaitFirst waits up to a second for the first connection attempt to each voter. Heartbeats
// sent before then would open separate connections, costing the voters two more handshakes.
func (k *Connections) AwaitFirst(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, id := range k.host.Voters() {
		if id != k.host.ID() {
			select {
			case <-k.tried:
			case <-ctx.Done():
			}
		}
	}
}

// Run keeps the connections and serves the calls that come over them.
func (k *Connections) Run(ctx context.Context) error {
	// The RPC server accepts the sessions of these connections as if from a listener, whose address
	// is never used.
	sessions := listeners.NewQueue(nil, 0)
	server, ctx := errgroup.WithContext(ctx)
	server.Go(func() error { return k.host.RPCServer().ServeUplinks(ctx, sessions) })
	k.maintainAll(ctx, sessions)
	return server.Wait()
}

// maintainAll runs maintainConnection for each voter in trust.json.
func (k *Connections) maintainAll(ctx context.Context, sessions *listeners.Queue) {
	var wg sync.WaitGroup
	defer wg.Wait()
	running := map[fleet.NodeID]context.CancelFunc{}
	for {
		changed := k.host.TrustChanged()
		voters := k.host.Voters()
		for id, stop := range running {
			if !slices.Contains(voters, id) {
				stop()
				delete(running, id)
			}
		}

		for _, id := range voters {
			if running[id] != nil || id == k.host.ID() {
				continue
			}
			voterCtx, stop := context.WithCancel(ctx)
			running[id] = stop
			wg.Go(func() { k.maintainConnection(voterCtx, id, sessions) })
		}

		select {
		case <-changed:
		case <-ctx.Done():
			for _, stop := range running {
				stop()
			}
			return
		}
	}
}

// maintainConnection maintains the connection to one voter.
func (k *Connections) maintainConnection(ctx context.Context, voter fleet.NodeID, sessions *listeners.Queue) {
	pause := time.Duration(0)
	for {
		timer := time.NewTimer(pause/2 + rand.N(pause/2+1)) // 50% to 100% of pause
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-k.host.InFleet().Done(): // voters reject a host that has left the fleet
			timer.Stop()
			return
		case <-timer.C:
		}

		began := time.Now() // for measuring a duration, so not fleet time
		if err := k.dialAndServe(ctx, voter, sessions); err != nil && ctx.Err() == nil {
			k.host.Log("reverse").Debug("reverse connection failed", "peer", voter, "err", err)
		}

		if time.Since(began) >= healthyAfter {
			pause = 0
		}
		pause = min(max(2*pause, minPause), maxPause)
	}
}

// dial connects to a voter, and starts to serve its calls. It returns the connection, and the means
// to close it.
func (k *Connections) dial(ctx context.Context, voter fleet.NodeID, sessions *listeners.Queue) (*transport.Conn, io.Closer, error) {
	c, err := k.host.Dial(ctx, transport.Duplex, fleet.RoleAgent, voter, fleet.RoleQuorum)
	if err != nil {
		return nil, nil, err
	}

	conn := c.(*transport.Conn)
	serve := func(session net.Conn) bool { return sessions.Offer(ctx, session) }
	return conn, k.host.RPC().UseDuplex(voter, conn, serve), nil
}

// dialAndServe opens one connection and returns when it has ended.
func (k *Connections) dialAndServe(ctx context.Context, voter fleet.NodeID, sessions *listeners.Queue) error {
	conn, closer, err := k.dial(ctx, voter, sessions)

	// Signal AwaitFirst even after a failure. After a success, the first heartbeat uses this connection.
	select {
	case k.tried <- struct{}{}:
	default:
	}
	if err != nil {
		return err
	}

	select {
	case <-conn.Done():
		return nil
	case <-ctx.Done():
		return closer.Close() // the peer is no longer a voter, or this host is stopping; the grace period for calls is over
	}
}
