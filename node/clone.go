package node

// A host whose machine or address has changed is either a moved disk or a clone. It looks for
// the original before it starts, before its first connection, and for a day afterwards.

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// cloneGuard stops a cloned host when it detects the original.
type cloneGuard struct {
	*system

	provisional atomic.Pointer[provisional] // nil unless the host changed machines recently
}

const searchEvery = time.Second

// provisional is the state of a host whose data directory recently appeared on another
// machine, and which may therefore be a clone.
type provisional struct {
	enrol.Machine
	connected sync.Once
	checked   chan struct{} // closed when awaitSearch has finished searching for the original
}

// instance identifies this run of the agent to unauthenticated peers.
func (g *cloneGuard) instance() string { return fleet.Sum([]byte(g.boot)).String()[:16] }

func (g *cloneGuard) search(voters bool, addresses ...string) enrol.Search {
	return enrol.Search{
		Rejoiner:  enrol.Rejoiner{Dir: g.self.Dir(), Info: g.self.Info(), Key: g.self.Key(), Now: g.cfg.Now, Dial: g.cfg.Dial},
		Instance:  g.instance(),
		Addresses: addresses,
		Voters:    voters,
	}
}

// checkMachine returns an error if this host is a clone of another. It runs before the host
// serves requests or resumes commands.
func (g *cloneGuard) checkMachine(ctx context.Context) error {
	if g.self.Gone() != nil {
		return nil
	}

	last := g.self.Dir().Machine()
	was := cmp.Or(last.Address, g.credentials.EnrolledAt())
	here := cmp.Or(g.cfg.Advertise, g.addressBook.FindAddress(ctx), was)
	mayBeClone := last.Elsewhere() || last.Provisional(g.cfg.Now()) || here != was
	if mayBeClone {
		if err := g.search(true, was, last.Original).Check(ctx); err != nil {
			return err
		}
	}

	machine := g.noteMachine(here)
	if machine.Provisional(g.cfg.Now()) {
		g.provisional.Store(&provisional{Machine: machine, checked: make(chan struct{})})
	}
	return nil
}

func (g *cloneGuard) noteMachine(address string) enrol.Machine {
	m, err := g.self.Dir().NoteMachine(address, g.cfg.Now())
	if err != nil {
		g.log.Warn("cannot record this machine's identity", "err", err)
	}
	return m
}

// awaitSearch blocks a provisional host's first connections until it has searched for the
// original again. A clone often boots without a network, so the search at startup may have
// missed the original.
func (g *cloneGuard) awaitSearch(peer identity.Peer) error {
	p := g.provisional.Load()
	if p == nil || peer.Node == g.self.ID() {
		return nil
	}

	p.connected.Do(func() {
		go func() {
			defer close(p.checked)
			if err := g.search(true, p.Original).Check(g.life.Context()); err != nil {
				g.life.Fatal(err)
			}
		}()
	})
	<-p.checked
	return context.Cause(g.life.Context())
}

// runProvisional keeps searching for the original during the provisional period, and stops the
// agent if this host turns out to be a clone.
func (g *cloneGuard) runProvisional(ctx context.Context) error {
	p := g.provisional.Load()
	if p == nil {
		return nil
	}

	for sleep.For(ctx, searchEvery) {
		if !enrol.Moved(g.self.Dir().Path(), g.cfg.Now()) { // the provisional period expired, or the move was confirmed
			g.provisional.Store(nil)
			break
		}

		s := g.search(false, p.Original)
		err := s.Check(ctx)
		// The voters may get heartbeats from an original that this search did not find.
		if clones := g.fleetView.LastReply().Clones; err == nil && len(clones) > 0 {
			err = s.Yield(strings.Join(clones, " or "))
		}
		if err != nil {
			g.life.Fatal(err)
		}
	}
	return nil
}

func (g *cloneGuard) machineWarnings() []fleet.Warning {
	p := g.provisional.Load()
	if p == nil {
		return nil
	}
	until := time.Unix(p.Changed, 0).Add(enrol.ProvisionalTime)
	return []fleet.Warning{warning.MachineChanged.With(g.Name(), p.Original, until.UTC().Format(time.RFC3339))}
}

// locate returns a host's registered address if this voter can reach the host over RPC, and
// otherwise "".
func (g *cloneGuard) locate(ctx context.Context, id fleet.NodeID) string {
	m := g.raftMember()
	if m == nil || g.fleetView.RegisteredAddress(id) == "" {
		return ""
	}
	if err := g.trustExchange.OverRPC(ctx, m.RPC, rpc.Agent(id)); err != nil {
		return ""
	}
	return g.fleetView.RegisteredAddress(id)
}
