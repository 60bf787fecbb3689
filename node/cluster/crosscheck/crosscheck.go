// Package crosscheck has the voters of a fleet compare what should be the same on
// each: their clocks, their states, and how far their logs have come. Who is found to
// differ from the others does not lead, and operators are told.
package crosscheck

import (
	"context"
	"fmt"
	"log/slog"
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

// Host is the host of the quorum that compares itself.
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
	HandOver(ctx context.Context) // leadership, if this host leads
	Now() time.Time
	Stamp() time.Time
	Ahead() time.Duration // Stamp less Now
	Log(component string) *slog.Logger
}

// Checker is the part of a host that compares.
type Checker struct {
	host     Host
	clock    atomic.Pointer[clockState] // of the time in which this host leads; nil before the first comparison
	observed atomic.Pointer[clockState] // whether it leads or not
	doubt    chan struct{}              // asks for a comparison of clocks now
	states   atomic.Pointer[comparison] // the last one; nil before the first

	confirmed atomic.Bool // see newvoter.go
	started   time.Time   // monotonic
}

// New makes the part.
func New(host Host) *Checker {
	c := &Checker{host: host, doubt: make(chan struct{}, 1), started: time.Now()}
	c.confirmed.Store(missing(host.File(UnconfirmedFile)))
	return c
}

// Lead compares clocks while this host leads, and writes down how far the voters
// have come.
func (c *Checker) Lead(ctx context.Context) {
	c.clock.Store(nil)
	var wg sync.WaitGroup
	wg.Go(func() { c.watchClock(ctx) })
	wg.Go(func() { c.noteMarks(ctx) })
	wg.Wait()
}

// FleetWarnings says what is wrong with clocks, stores and states.
func (c *Checker) FleetWarnings() []fleet.Warning {
	return append(append(c.clockWarnings(), c.storeWarnings()...), c.stateWarnings()...)
}

// ReplaceText is what to do about a voter whose store is not to be believed.
func ReplaceText(name string) string {
	return fmt.Sprintf("have another host vote in its place, where the root key is: fleet quorum replace %s OTHER --root-key FILE; "+
		"if there is no other, take it and a second voter out (fleet quorum remove) and add both again (fleet quorum add)", name)
}
