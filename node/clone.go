package node

// A host whose machine or address has changed is either a moved disk or a clone. It looks for
// the original before it starts, before its first connection, and for a day afterwards.

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

const searchEvery = time.Second

// provisional is the state of a host that changed machines recently.
type provisional struct {
	enrol.Machine
	connected sync.Once
	checked   chan struct{} // closed after the search that the first connection started
}

// instance identifies this run of the agent to unauthenticated peers.
func (n *Node) instance() string { return fleet.Sum([]byte(n.boot)).String()[:16] }

func (n *Node) search(voters bool, addresses ...string) enrol.Search {
	return enrol.Search{
		Rejoiner: enrol.Rejoiner{Dir: n.dir, Info: n.info, Key: n.key, Now: n.cfg.Now, Dial: n.cfg.Dial},
		Instance: n.instance(), Addresses: addresses, Voters: voters,
	}
}

// checkMachine runs before the host serves or resumes anything.
func (n *Node) checkMachine(ctx context.Context) error {
	if n.gone.Load() != nil {
		return nil
	}
	last := n.dir.Machine()
	was := cmp.Or(last.Address, n.enrolledAt())
	here := cmp.Or(n.cfg.Advertise, n.findAddress(ctx), was)
	if last.Elsewhere() || last.Provisional(n.cfg.Now()) || here != was {
		if err := n.search(true, was, last.Original).Check(ctx); err != nil {
			return err
		}
	}
	if m := n.noteMachine(here); m.Provisional(n.cfg.Now()) {
		n.provisional.Store(&provisional{Machine: m, checked: make(chan struct{})})
	}
	return nil
}

func (n *Node) noteMachine(address string) enrol.Machine {
	m, err := n.dir.NoteMachine(address, n.cfg.Now())
	if err != nil {
		n.log.Warn("cannot record this machine's identity", "err", err)
	}
	return m
}

// awaitSearch delays the first connections of a provisional host until it has searched again.
// A clone often boots without a network.
func (n *Node) awaitSearch(peer identity.Peer) error {
	p := n.provisional.Load()
	if p == nil || peer.Node == n.info.Node {
		return nil
	}
	p.connected.Do(func() {
		go func() {
			defer close(p.checked)
			if err := n.search(true, p.Original).Check(n.life.Context()); err != nil {
				n.life.Fatal(err)
			}
		}()
	})
	<-p.checked
	return context.Cause(n.life.Context())
}

// runProvisional stops the host if the original appears.
func (n *Node) runProvisional(ctx context.Context) error {
	for p := n.provisional.Load(); p != nil && sleep.For(ctx, searchEvery); {
		if !enrol.Moved(n.dir.Path(), n.cfg.Now()) { // it expired, or was confirmed
			n.provisional.Store(nil)
			break
		}
		s := n.search(false, p.Original)
		err := s.Check(ctx)
		if clones := n.said.Load().clones; err == nil && len(clones) > 0 {
			err = s.Yield(strings.Join(clones, " or "))
		}
		if err != nil {
			n.life.Fatal(err)
		}
	}
	return nil
}

func (n *Node) machineWarnings() []fleet.Warning {
	p := n.provisional.Load()
	if p == nil {
		return nil
	}
	return []fleet.Warning{warning.MachineChanged.With(n.Name(), p.Original, time.Unix(p.Changed, 0).Add(enrol.ProvisionalTime).UTC().Format(time.RFC3339))}
}

// locate returns the address of a host that answers this voter's call, or "".
func (n *Node) locate(ctx context.Context, id fleet.NodeID) string {
	m := n.member.Load()
	if m == nil || n.decided(id) == "" || n.exchangeTrust(ctx, m.rpc, rpc.Agent(id)) != nil {
		return ""
	}
	return n.decided(id)
}
