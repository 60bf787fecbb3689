package roster

import (
	"maps"
	"slices"
	"sync"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
)

const (
	// PlacesOf is how many addresses of one host are kept besides those of the
	// registry and the ring: two of each family, one new and one old.
	PlacesOf = 4

	// maxNamed is how many addresses are kept of which nobody knows whose they are.
	// Voters ask there every minute, for a day.
	maxNamed  = 64
	maxMisses = 24 * 60
)

// Nobody stands for the host at an address that a person named and where nobody
// has answered yet.
const Nobody fleet.NodeID = ""

// Places are the addresses at which hosts answered, or said that they are.
type Places struct {
	mu     sync.Mutex                // guards all below
	at     map[fleet.NodeID][]string // the last word first
	epochs map[fleet.NodeID]uint32   // of the newest node record that was taken, by voter
	misses map[string]int            // by address of Nobody
	saved  []enrol.Peer              // what was written down last
}

// NewPlaces makes an empty one.
func NewPlaces() *Places {
	return &Places{at: map[fleet.NodeID][]string{}, epochs: map[fleet.NodeID]uint32{}, misses: map[string]int{}}
}

// Put makes an address the first to try, and reports whether it is new.
func (p *Places) Put(node fleet.NodeID, addr string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.putLocked(node, addr)
}

func (p *Places) putLocked(node fleet.NodeID, addr string) bool {
	known, most := p.at[node], PlacesOf
	if node == Nobody {
		most = maxNamed
	}
	if len(known) > 0 && known[0] == addr {
		return false
	}
	if known == nil && len(p.at) >= maxRows {
		return false
	}
	others := slices.DeleteFunc(slices.Clone(known), func(a string) bool { return a == addr })
	p.at[node] = append([]string{addr}, others[:min(len(others), most-1)]...)
	if node != Nobody {
		p.at[Nobody] = slices.DeleteFunc(p.at[Nobody], func(a string) bool { return a == addr })
	}
	return len(others) == len(known)
}

// Take adds what was written down and is not known.
func (p *Places) Take(peers []enrol.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, peer := range slices.Backward(peers) {
		if !slices.Contains(p.at[peer.Node], peer.Address) && identity.CheckAddress(peer.Address) == nil {
			p.putLocked(peer.Node, peer.Address)
		}
	}
}

// IDs are the hosts of which an address is known.
func (p *Places) IDs() []fleet.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(p.at)), func(id fleet.NodeID) bool { return id == Nobody })
}

// Of are the addresses of a host, the last word first.
func (p *Places) Of(node fleet.NodeID) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.at[node])
}

// Missed notes that nobody answered at an address.
func (p *Places) Missed(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Contains(p.at[Nobody], addr) {
		return
	}
	if p.misses[addr]++; p.misses[addr] >= maxMisses {
		p.at[Nobody] = slices.DeleteFunc(p.at[Nobody], func(a string) bool { return a == addr })
		delete(p.misses, addr)
	}
}

// Newer reports whether an epoch is above all that were heard of a voter.
func (p *Places) Newer(node fleet.NodeID, epoch uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if epoch <= p.epochs[node] {
		return false
	}
	p.epochs[node] = epoch
	return true
}

// Changed reports whether peers differ from the saved ones. Of their order, only each
// host's first address matters: "fleet doctor" checks that one.
func (p *Places) Changed(peers []enrol.Peer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !maps.Equal(markFirst(p.saved), markFirst(peers))
}

// markFirst maps each peer to whether it is its host's first address.
func markFirst(peers []enrol.Peer) map[enrol.Peer]bool {
	first, seen := map[enrol.Peer]bool{}, map[fleet.NodeID]bool{Nobody: true}
	for _, peer := range peers {
		first[peer] = first[peer] || !seen[peer.Node]
		seen[peer.Node] = true
	}
	return first
}

// Wrote notes what was written down.
func (p *Places) Wrote(peers []enrol.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.saved = peers
}
