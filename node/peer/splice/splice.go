// Package splice proxies connections to a quorum member for operators who cannot reach one
// directly. They connect to this host's local socket (node/api/localapi) or to its port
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
	"fleet/node/lib/hedge"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
)

const (
	// dialStagger is how long to wait for one voter before dialing the next in parallel.
	dialStagger = time.Second

	// verifiedTTL is how long a verified address is cached. Unauthenticated clients can request
	// splices (Config.Splice in node/transport), and without the cache each request would cost the
	// leader two handshakes.
	verifiedTTL = 10 * time.Second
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
	at   map[fleet.NodeID]verifiedAddr
}

type verifiedAddr struct {
	addr string
	when time.Time
}

// New returns a Splicer for host.
func New(host Host) *Splicer { return &Splicer{host: host, at: map[fleet.NodeID]verifiedAddr{}} }

func (s *Splicer) verifiedAddress(voter fleet.NodeID) (addr string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.at[voter]
	return last.addr, time.Since(last.when) < verifiedTTL
}

// MarkVerified records the address at which a voter has just authenticated.
func (s *Splicer) MarkVerified(voter fleet.NodeID, addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at[voter] = verifiedAddr{addr, time.Now()} // holds only voters, so it stays small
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

	// Attempts overlap, so several may succeed. hedge.First returns one result and drops the others
	// without closing them, so each attempt after the first success closes its own connection.
	var connected atomic.Bool
	attempt := func(ctx context.Context, i int, _ func()) (net.Conn, error) {
		conn, err := s.dialVoter(ctx, order[i])
		if err != nil {
			return conn, err
		}
		if anotherWon := connected.Swap(true); anotherWon {
			return nil, errors.Join(errors.New("already connected to another voter"), conn.Close())
		}
		return conn, nil
	}

	conn, failures := hedge.First(ctx, len(order), dialStagger, attempt)
	if conn == nil {
		cause := cmp.Or(errors.Join(failures...), context.Cause(ctx))
		return nil, fleet.Errorf(fleet.NoQuorum, "this host cannot reach any voter: %w", cause).
			WithHint("check that the voters are running and that this host can reach their port; list them with: fleet node ls")
	}
	return conn, nil
}

// dialVoter returns a connection without TLS, because the operator runs their own handshake over it.
// Such a connection does not prove who answers. So unless the address is cached, dialVoter first
// makes an authenticated connection, only to verify the address.
func (s *Splicer) dialVoter(ctx context.Context, voter fleet.NodeID) (net.Conn, error) {
	if addr, ok := s.verifiedAddress(voter); ok {
		if conn, err := s.host.DialPlain(ctx, addr); err == nil {
			return conn, nil
		}
		// The voter's address may have changed, so verify it again.
	}

	verified, err := s.host.Dial(ctx, transport.RPC, fleet.RoleAgent, voter, fleet.RoleQuorum)
	if err != nil {
		return nil, err
	}
	addr := verified.RemoteAddr().String()
	if err := verified.Close(); err != nil {
		return nil, fmt.Errorf("close the connection used to verify %s: %w", voter, err)
	}

	s.MarkVerified(voter, addr)
	return s.host.DialPlain(ctx, addr)
}
