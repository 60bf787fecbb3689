// Package netcheck tests whether new connections between a host and the fleet work, so that a
// change to the host's firewall or network can be compared with the state before it.
//
// Established connections prove nothing, because connection tracking lets them survive most
// rules. A host therefore dials each witness again, and asks it to dial back.
package netcheck

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"fleet/node/fleet"
)

// Kind is a direction and a protocol.
type Kind int

// The kinds of links.
const (
	OutboundTCP Kind = iota
	InboundTCP
	OutboundUDP
	InboundUDP
	kinds
)

var failures = [kinds]string{
	"this host could no longer connect to the fleet",
	"the fleet could no longer connect to this host's port",
	"this host could no longer send gossip (UDP)",
	"this host could no longer receive gossip (UDP)",
}

// Set holds the kinds of links that work with one witness.
type Set [kinds]bool

// Witnesses are the hosts that a host tests its links with.
type Witnesses struct {
	Hosts []fleet.NodeID // none in a fleet of one host
	Need  int            // how many must be reachable for the host to work in the fleet
	Voter bool           // the tested host is a voter, so it cannot be outbound-only

	// Probe tests the links with one witness. It returns within seconds.
	Probe func(ctx context.Context, witness fleet.NodeID) Set
}

// Report holds the links that worked, by witness.
type Report map[fleet.NodeID]Set

// Measure probes the witnesses and adds the working links to r. It returns early once enough
// reports true, so that an offline witness causes no delay.
func (w Witnesses) Measure(ctx context.Context, r Report, enough func() bool) {
	var probes sync.WaitGroup
	var mu sync.Mutex
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	for _, id := range w.Hosts {
		probes.Go(func() {
			found := w.Probe(ctx, id)

			mu.Lock()
			defer mu.Unlock()
			for kind, worked := range r[id] {
				found[kind] = found[kind] || worked
			}
			r[id] = found
			if enough() {
				cancel()
			}
		})
	}
	probes.Wait()
}

// counts returns for each kind how many witnesses it works with, up to Need.
func (w Witnesses) counts(r Report) (n [kinds]int) {
	for _, set := range r {
		for kind, works := range set {
			if works && n[kind] < w.Need {
				n[kind]++
			}
		}
	}
	return n
}

// Complete reports whether every kind of link works with enough witnesses.
func (w Witnesses) Complete(r Report) bool {
	n := w.counts(r)
	return slices.Min(n[:]) == min(w.Need, len(w.Hosts))
}

// Offline reports whether no link works.
func (w Witnesses) Offline(r Report) bool { return w.counts(r) == [kinds]int{} }

// CoversPort reports whether a comparison with r would detect that the host's port was closed.
func (w Witnesses) CoversPort(r Report) bool {
	return !w.Offline(r) && (!w.Voter || w.counts(r)[InboundTCP] > 0)
}

// Lost returns an error if a kind of link works with fewer witnesses than before, and with
// fewer than Need.
func (w Witnesses) Lost(before, after Report) error {
	had, has := w.counts(before), w.counts(after)
	for kind := range kinds {
		if has[kind] < had[kind] {
			return fmt.Errorf("%s (%d of %d required peers)", failures[kind], has[kind], had[kind])
		}
	}
	return nil
}
