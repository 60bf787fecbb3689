// Package splice opens connections to the port of a quorum host for operators who do
// not reach one themselves: on this host (node/api: ServeLocal), or at its port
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
	// patience is how long one quorum host is waited for before the next is tried
	// beside it.
	patience = time.Second

	// provedFor is how long an address counts as proved. Strangers can ask for
	// splices (node/transport: Config.Splice): a proof for each would let them
	// make the hosts of a fleet do two handshakes with the leader for each hello.
	provedFor = 10 * time.Second
)

// Host is the host that passes operators on.
type Host interface {
	ID() fleet.NodeID
	Votes() bool
	Voters() []fleet.NodeID
	Leader() fleet.NodeID
	Dial(ctx context.Context, p transport.Proto, as fleet.Role, node fleet.NodeID, role fleet.Role) (net.Conn, error)
	DialPlain(ctx context.Context, addr string) (net.Conn, error) // without TLS
}

// Splicer knows the addresses at which quorum hosts proved their identity lately.
type Splicer struct {
	host Host
	mu   sync.Mutex // guards at
	at   map[fleet.NodeID]proof
}

type proof struct {
	addr string
	when time.Time
}

// New makes one.
func New(host Host) *Splicer { return &Splicer{host: host, at: map[fleet.NodeID]proof{}} }

func (s *Splicer) proved(voter fleet.NodeID) (addr string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.at[voter]
	return last.addr, time.Since(last.when) < provedFor
}

// Proved notes where a quorum host has just proved its identity.
func (s *Splicer) Proved(voter fleet.NodeID, addr string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at[voter] = proof{addr, time.Now()} // voters only: a handful
}

// Open opens a connection to this host if it votes, else to the leader, else to
// whoever answers. An address is only taken when the quorum host that is meant has
// just proved its identity there: what gossip or a voter says of an address must not
// turn the socket into a way to other places.
func (s *Splicer) Open(ctx context.Context) (net.Conn, error) {
	order := s.host.Voters()
	first := s.host.Leader()
	if s.host.Votes() {
		first = s.host.ID()
	}
	rpc.AskFirst(order, first)
	var taken atomic.Bool // one may answer while another has
	conn, failures := stagger.First(ctx, len(order), patience, func(ctx context.Context, i int, _ func()) (net.Conn, error) {
		conn, err := s.to(ctx, order[i])
		if err == nil && taken.Swap(true) {
			return nil, errors.Join(errors.New("another was faster"), conn.Close())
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
		// It may answer at another by now.
	}
	proved, err := s.host.Dial(ctx, transport.RPC, fleet.RoleAgent, voter, fleet.RoleQuorum)
	if err != nil {
		return nil, err
	}
	addr := proved.RemoteAddr().String()
	if err := proved.Close(); err != nil {
		return nil, fmt.Errorf("end the connection that proved %s: %w", voter, err)
	}
	s.Proved(voter, addr)
	return s.host.DialPlain(ctx, addr)
}
