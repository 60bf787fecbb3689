// Package crosscheck compares the voters' clocks, state hashes and log positions. A voter that
// differs from the others gives up leadership, and operators get a warning.
package crosscheck

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// Host is the quorum member that runs the checks.
type Host interface {
	ID() fleet.NodeID
	Name() string
	File(name string) string
	NameOf(node fleet.NodeID) string
	Trust() *identity.Trust
	QuorumRPC() *rpc.Client
	Quorum() *quorum.Quorum
	FSM() *raftfsm.FSM
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	HandOver(ctx context.Context) // transfers leadership if this host is the leader
	Now() time.Time
	Stamp() time.Time
	Ahead() time.Duration // Stamp minus Now
	Log(component string) *slog.Logger
}

// Checker compares this host with the other voters.
type Checker struct {
	host     Host
	clock    atomic.Pointer[clockState] // latest comparison in the current leadership term; initially nil
	observed atomic.Pointer[clockState] // latest comparison for warnings, on leaders and followers
	recheck  chan struct{}              // requests an immediate clock comparison
	states   atomic.Pointer[comparison] // latest state comparison; initially nil

	contacts sync.Map // the contact of each voter; see absence.go

	confirmed atomic.Bool // see newvoter.go
	started   time.Time   // monotonic
}

// New returns a Checker for host.
func New(host Host) *Checker {
	c := &Checker{host: host, recheck: make(chan struct{}, 1), started: time.Now()}
	c.confirmed.Store(missing(host.File(UnconfirmedFile)))
	return c
}

// FleetWarnings reports clock skew, rolled-back stores and diverged states.
func (c *Checker) FleetWarnings() []fleet.Warning {
	return slices.Concat(c.clockWarnings(), c.storeWarnings(), c.stateWarnings())
}
