package roster

import (
	"maps"
	"slices"
	"sync"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
)

const (
	// MaxAddressesPerHost limits the addresses kept for a host in addition to those from the
	// registry and gossip: a new and an old one for each IP family.
	MaxAddressesPerHost = 4

	// maxNamed limits the addresses whose host is unknown. Voters try them every minute for a day.
	maxNamed  = 64
	maxMisses = 24 * 60
)

// UnknownHost is the placeholder ID for a user-supplied address that has not responded yet.
const UnknownHost fleet.NodeID = ""

// AddressBook holds the addresses at which hosts have responded, or that they have announced.
type AddressBook struct {
	mu     sync.Mutex                // guards the fields below
	at     map[fleet.NodeID][]string // most recent first
	epochs map[fleet.NodeID]uint32   // epoch of the newest accepted node record, by voter
	misses map[string]int            // failed attempts per UnknownHost address
	saved  []enrollment.Peer         // the peers last saved to disk
}

// NewAddressBook returns an empty AddressBook.
func NewAddressBook() *AddressBook {
	return &AddressBook{at: map[fleet.NodeID][]string{}, epochs: map[fleet.NodeID]uint32{}, misses: map[string]int{}}
}

// Put makes an address the first to try, and reports whether it is new.
func (b *AddressBook) Put(node fleet.NodeID, addr string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.putLocked(node, addr)
}

func (b *AddressBook) putLocked(node fleet.NodeID, addr string) bool {
	known := b.at[node]
	if len(known) > 0 && known[0] == addr {
		return false
	}
	if known == nil && len(b.at) >= maxRows {
		return false
	}

	limit := MaxAddressesPerHost
	if node == UnknownHost {
		limit = maxNamed
	}
	isNew := !slices.Contains(known, addr)
	others := slices.DeleteFunc(slices.Clone(known), func(a string) bool { return a == addr })
	kept := others[:min(len(others), limit-1)] // the oldest makes room if necessary
	b.at[node] = append([]string{addr}, kept...)

	// The address's host is now known.
	if node != UnknownHost {
		b.at[UnknownHost] = slices.DeleteFunc(b.at[UnknownHost], func(a string) bool { return a == addr })
	}
	return isNew
}

// Merge adds the saved peers that are not already known.
func (b *AddressBook) Merge(peers []enrollment.Peer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, peer := range slices.Backward(peers) { // each goes to the front, so this keeps their order
		if !slices.Contains(b.at[peer.Node], peer.Address) && identity.CheckAddress(peer.Address) == nil {
			b.putLocked(peer.Node, peer.Address)
		}
	}
}

// IDs returns the hosts that have a known address.
func (b *AddressBook) IDs() []fleet.NodeID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(b.at)), func(id fleet.NodeID) bool { return id == UnknownHost })
}

// Of returns a host's addresses, most recent first.
func (b *AddressBook) Of(node fleet.NodeID) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.at[node])
}

// Missed records a failed attempt on an UnknownHost address, and drops the address after maxMisses.
func (b *AddressBook) Missed(addr string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Contains(b.at[UnknownHost], addr) {
		return
	}

	b.misses[addr]++
	if b.misses[addr] >= maxMisses {
		b.at[UnknownHost] = slices.DeleteFunc(b.at[UnknownHost], func(a string) bool { return a == addr })
		delete(b.misses, addr)
	}
}

// Newer reports whether epoch is the highest seen for a voter, and records it if so.
func (b *AddressBook) Newer(node fleet.NodeID, epoch uint32) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if epoch <= b.epochs[node] {
		return false
	}
	b.epochs[node] = epoch
	return true
}

// Changed reports whether peers differ from the saved ones. Of their order, only each
// host's first address matters: "fleet doctor" checks that one.
func (b *AddressBook) Changed(peers []enrollment.Peer) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !maps.Equal(markFirst(b.saved), markFirst(peers))
}

// markFirst maps each peer to whether it is its host's first address.
func markFirst(peers []enrollment.Peer) map[enrollment.Peer]bool {
	first := map[enrollment.Peer]bool{}
	seen := map[fleet.NodeID]bool{UnknownHost: true} // the order of its addresses does not matter
	for _, peer := range peers {
		first[peer] = first[peer] || !seen[peer.Node]
		seen[peer.Node] = true
	}
	return first
}

// MarkSaved records the peers that were saved to disk.
func (b *AddressBook) MarkSaved(peers []enrollment.Peer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.saved = peers
}
