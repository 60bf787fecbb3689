// Package splice proxies connections to a quorum member for operators who cannot reach one
// directly. They connect to this host's local socket (ServeLocal in node/api) or to its port
// (node/transport).
package splice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/stagger"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

const (
	// dialStagger is how long to wait for one voter before dialing the next in parallel.
	patience = time.Second

	// verifiedTTL is how long a verified address is cached. Unauthenticated clients can request
	// splices (Config.Splice in node/transport), and without the cache each request would cost the
	// leader two handshakes.
	provedFor = 10 * time.Second
)

// Host is the host that proxies the connections.
type Host interface {
	ID() fleet.NodeID
	Votes() bool
	Voters() []fleet.NodeID
	Leader() fleet.NodeID
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	DialPlain(ctx context.Context, addr string) (net.Conn, error) // without TLS
}

// Splicer opens connections to voters, and caches the addresses at which they recently authenticated.
type Splicer struct {
	host Host
	mu   sync.Mutex // guards at
	at   map[fleet.NodeID]proof
}

type proof struct {
	addr string
	when time.Time
}

// New returns a Splicer for host.
func New(host Host) *Splicer { return &Splicer{host: host, at: map[fleet.NodeID]proof{}} }

func (s *Splicer) proved(voter fleet.NodeID) (addr string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.at[voter]
	return last.addr, time.Since(last.when) < provedFor
}

// MarkVerified records the address at which a voter has just authenticated.
func (s *Splicer) Proved(voter fleet.NodeID, addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at[voter] = proof{addr, time.Now()} // holds only voters, so it stays small
}

// Open connects to this host if it is a voter, otherwise to the leader, and falls back to any
// other voter. It uses an address only if the intended voter recently authenticated there, so
// that a false address from gossip or a voter cannot turn this host into an open proxy.
func (s *Splicer) Open(ctx context.Context) (net.Conn, error) {
	order := s.host.Voters()
	first := s.host.Leader()
	if s.host.Votes() {
		first = s.host.ID()
	}
	rpc.AskFirst(order, first)
	var taken atomic.Bool // several attempts may succeed; only the first is used
	conn, failures := stagger.First(ctx, len(order), patience, func(ctx context.Context, i int, _ func()) (net.Conn, error) {
		conn, err := s.to(ctx, order[i])
		if err == nil && taken.Swap(true) {
			return nil, errors.Join(errors.New("already connected to another voter"), conn.Close())
		}
		return conn, err
	})
	if conn == nil {
		return nil, fleet.Errorf(fleet.NoQuorum, "this host cannot reach any voter: %w", cmp.Or(errors.Join(failures...), context.Cause(ctx))).
			WithHint("check that the voters are running and that this host can reach their port; list them with: fleet node ls")
	}
	return conn, nil
}

func (s *Splicer) to(ctx context.Context, voter fleet.NodeID) (net.Conn, error) {
	if addr, ok := s.proved(voter); ok {
		if conn, err := s.host.DialPlain(ctx, addr); err == nil {
			return conn, nil
		}
		// The voter's address may have changed, so verify it again.
	}
	proved, err := s.host.Dial(ctx, transport.RPC, fleet.RoleAgent, voter, fleet.RoleQuorum)
	if err != nil {
		return nil, err
	}
	addr := proved.RemoteAddr().String()
	if err := proved.Close(); err != nil {
		return nil, fmt.Errorf("close the connection used to verify %s: %w", voter, err)
	}
	s.Proved(voter, addr)
	return s.host.DialPlain(ctx, addr)
}
