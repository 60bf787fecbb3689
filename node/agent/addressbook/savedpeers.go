package addressbook

// This file keeps some addresses in the data directory, so that a restarted agent can find the
// fleet: those of the voters, and those of a few other hosts, called its neighbors.

import (
	"bytes"
	"slices"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/cluster/roster"
	"fleet/node/fleet"
)

// MaxNeighbors is the number of non-voters whose addresses each host saves. If all voters
// change address, they find each other through any host that did not.
const MaxNeighbors = 8

// SavePeers saves the addresses of the voters and a few other hosts if they have changed, so
// that the agent can start while the quorum is unreachable.
func (b *Book) SavePeers() error {
	if !b.Places.Changed(b.peersToSave()) {
		return nil
	}

	// Another process may have added addresses to the file. Merge them before overwriting it.
	b.ReadPeers()
	peers := b.peersToSave()
	if err := b.cfg.Self.Dir().SavePeers(peers); err != nil {
		return err
	}
	b.Places.MarkSaved(peers)
	return nil
}

func (b *Book) peersToSave() []enrollment.Peer {
	peers := b.QuorumPeers()
	for _, id := range b.neighbours() {
		if addrs := b.Of(id); len(addrs) > 0 {
			peers = append(peers, enrollment.Peer{Node: id, Address: addrs[0]})
		}
	}

	// These addresses were supplied by a user, and are not yet known to belong to any host.
	for _, addr := range b.Places.Of(roster.UnknownHost) {
		peers = append(peers, enrollment.Peer{Address: addr})
	}
	return peers
}

// ReadPeers loads addresses saved by another process, such as "fleet join --rejoin".
func (b *Book) ReadPeers() {
	peers, err := b.cfg.Self.Dir().Peers()
	if err != nil || !b.Places.Changed(peers) {
		return
	}
	b.Places.Merge(peers)
	b.Places.MarkSaved(peers)
}

// neighbours returns a small sample of non-voters. The sample differs per host, and is stable
// while its members remain in the fleet.
func (b *Book) neighbours() []fleet.NodeID {
	if last := b.sample.Load(); last != nil && time.Now().Before(last.until) {
		return last.ids
	}

	// Rank the hosts by a hash of both IDs, and take the lowest. Unlike a random choice, that gives
	// the same hosts each time, so the saved addresses do not have to be rewritten.
	type rankedHost struct {
		id   fleet.NodeID
		rank fleet.Digest
	}
	var all []rankedHost
	voters := b.cfg.Self.Voters()
	for _, id := range b.Others() {
		if !slices.Contains(voters, id) {
			all = append(all, rankedHost{id: id, rank: fleet.Sum([]byte(b.cfg.Self.ID() + id))})
		}
	}
	slices.SortFunc(all, func(a, b rankedHost) int { return bytes.Compare(a.rank[:], b.rank[:]) })

	var ids []fleet.NodeID
	for _, d := range all[:min(MaxNeighbors, len(all))] {
		ids = append(ids, d.id)
	}

	const cachePerHundredHosts = 5 * time.Second
	cacheFor := time.Duration(len(all)/100) * cachePerHundredHosts
	b.sample.Store(&neighborSample{ids: ids, until: time.Now().Add(cacheFor)})
	return ids
}

// neighborSample caches the result of neighbours. It is cached longer in a larger fleet,
// because sampling hashes every host.
type neighborSample struct {
	ids   []fleet.NodeID
	until time.Time
}
