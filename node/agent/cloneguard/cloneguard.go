// Package cloneguard stops a host that is a copy of another.
//
// A host whose machine or address has changed is either a moved disk or a clone. It looks for the
// original before it starts, before its first connection, and for a day afterwards.
package cloneguard

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/fleetview"
	"fleet/node/agent/hostcert"
	"fleet/node/agent/raftmember"
	"fleet/node/agent/self"
	"fleet/node/agent/trustexchange"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// Config lists what a Guard needs.
type Config struct {
	Self        *self.Host
	View        *fleetview.View
	Member      raftmember.Current
	Addresses   *addressbook.Book
	Credentials *hostcert.Credentials
	Exchange    *trustexchange.Exchange
	Life        *lifecycle.Life
	Boot        string // identifies this run of the agent
	Advertise   string // the configured address; "" if it is detected
	Dial        func(ctx context.Context, network, addr string) (net.Conn, error)
	Now         func() time.Time
	Logger      *slog.Logger
}

// Guard stops a cloned host when it detects the original.
type Guard struct {
	cfg Config

	provisional atomic.Pointer[provisional] // nil unless the host changed machines recently
}

// New returns a Guard.
func New(cfg Config) *Guard {
	return &Guard{cfg: cfg}
}

const searchEvery = time.Second

// provisional is the state of a host whose data directory recently appeared on another
// machine, and which may therefore be a clone.
type provisional struct {
	enrollment.Machine
	connected sync.Once
	checked   chan struct{} // closed when AwaitSearch has finished searching for the original
}

// Instance identifies this run of the agent to unauthenticated peers.
func (g *Guard) Instance() string { return fleet.Sum([]byte(g.cfg.Boot)).String()[:16] }

// Whether a search also asks the voters to call the original. That works only while this agent
// does not answer their calls itself.
const (
	askVoters     = true
	addressesOnly = false
)

// newSearch prepares a search for the original at the given addresses.
func (g *Guard) newSearch(voters bool, addresses ...string) enrollment.Search {
	return enrollment.Search{
		Rejoiner: enrollment.Rejoiner{
			Dir:  g.cfg.Self.Dir(),
			Info: g.cfg.Self.Info(),
			Key:  g.cfg.Self.Key(),
			Now:  g.cfg.Now,
			Dial: g.cfg.Dial,
		},
		Instance:  g.Instance(),
		Addresses: addresses,
		Voters:    voters,
	}
}

// CheckMachine returns an error if this host is a clone of another. It runs before the host
// serves requests or resumes commands.
func (g *Guard) CheckMachine(ctx context.Context) error {
	if g.cfg.Self.Gone() != nil {
		return nil
	}

	last := g.cfg.Self.Dir().Machine()
	was := cmp.Or(last.Address, g.cfg.Credentials.EnrolledAt())
	here := cmp.Or(g.cfg.Advertise, g.cfg.Addresses.FindAddress(ctx), was)
	mayBeClone := last.Elsewhere() || last.Provisional(g.cfg.Now()) || here != was
	if mayBeClone {
		if err := g.newSearch(askVoters, was, last.Original).Check(ctx); err != nil {
			return err
		}
	}

	machine := g.NoteMachine(here)
	if machine.Provisional(g.cfg.Now()) {
		g.provisional.Store(&provisional{Machine: machine, checked: make(chan struct{})})
	}
	return nil
}

// NoteMachine records the machine and the address at which this host runs.
func (g *Guard) NoteMachine(address string) enrollment.Machine {
	m, err := g.cfg.Self.Dir().NoteMachine(address, g.cfg.Now())
	if err != nil {
		g.cfg.Logger.Warn("cannot record this machine's identity", "err", err)
	}
	return m
}

// AwaitSearch blocks a provisional host's first connections until it has searched for the
// original again. A clone often boots without a network, so the search at startup may have
// missed the original.
func (g *Guard) AwaitSearch(peer identity.Peer) error {
	p := g.provisional.Load()
	if p == nil || peer.Node == g.cfg.Self.ID() {
		return nil
	}

	p.connected.Do(func() {
		go func() {
			defer close(p.checked)
			if err := g.newSearch(askVoters, p.Original).Check(g.cfg.Life.Context()); err != nil {
				g.cfg.Life.Fatal(err)
			}
		}()
	})
	<-p.checked
	return context.Cause(g.cfg.Life.Context()) // nil unless the host is stopping, as a clone is by now
}

// Run keeps searching for the original during the provisional period, and stops the
// agent if this host turns out to be a clone.
func (g *Guard) Run(ctx context.Context) error {
	p := g.provisional.Load()
	if p == nil {
		return nil
	}

	for sleep.For(ctx, searchEvery) {
		if !enrollment.Moved(g.cfg.Self.Dir().Path(), g.cfg.Now()) { // the provisional period expired, or the move was confirmed
			g.provisional.Store(nil)
			break
		}

		if err := g.checkForOriginal(ctx, p.Original); err != nil {
			g.cfg.Life.Fatal(err)
		}
	}
	return nil
}

// checkForOriginal returns an error if the original is running, at addr or elsewhere.
func (g *Guard) checkForOriginal(ctx context.Context, addr string) error {
	search := g.newSearch(addressesOnly, addr)
	if err := search.Check(ctx); err != nil {
		return err
	}

	// The voters may get heartbeats from an original that this search did not find.
	if clones := g.cfg.View.LastReply().Clones; len(clones) > 0 {
		return search.Yield(strings.Join(clones, " or "))
	}
	return nil
}

// Provisional returns the record of this host's move while the host may be a clone, and otherwise nil.
func (g *Guard) Provisional() *enrollment.Machine {
	if p := g.provisional.Load(); p != nil {
		return &p.Machine
	}
	return nil
}

// Warnings returns a warning while this host may be a clone.
func (g *Guard) Warnings() []fleet.Warning {
	p := g.provisional.Load()
	if p == nil {
		return nil
	}
	until := time.Unix(p.Changed, 0).Add(enrollment.ProvisionalTime)
	return []fleet.Warning{warning.MachineChanged.With(g.cfg.Self.Name(), p.Original, until.UTC().Format(time.RFC3339))}
}

// Locate returns a host's registered address if this voter can reach the host over RPC, and
// otherwise "".
func (g *Guard) Locate(ctx context.Context, id fleet.NodeID) string {
	m := g.cfg.Member()
	if m == nil || g.cfg.View.RegisteredAddress(id) == "" {
		return ""
	}
	if err := g.cfg.Exchange.OverRPC(ctx, m.RPC, rpc.Agent(id)); err != nil {
		return ""
	}
	return g.cfg.View.RegisteredAddress(id)
}
