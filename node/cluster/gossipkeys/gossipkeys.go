// Package gossipkeys replaces the key that the ring seals its packets with. The leader
// makes another when an operator asks, when a host is removed that knows the old one,
// or when that is old; hosts get it in the answers to their heartbeats; and the old one
// is dropped when they have it. Whoever was away gets it with his first heartbeat,
// which needs no gossip.
package gossipkeys

import (
	"bytes"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/gossip"
	"fleet/node/cluster/enrol"
	"fleet/node/peer/rpc"
)

// Host is the host whose keys they are.
type Host interface {
	Ring() *gossip.Ring // nil while it is in none
	Beat()              // sends a heartbeat now
	Now() time.Time
	Log(component string) *slog.Logger
}

// Keys are the gossip keys that a host uses.
type Keys struct {
	host Host
	dir  *enrol.Dir

	mu      sync.Mutex // guards the rest
	version uint32     // 0 until a voter said it
	keys    [][]byte   // nil until loaded

	// What the ring had opened and refused, and since when it opened no more.
	opened, refused uint64
	since           time.Time
}

// New makes them; they are read from the data directory when they are needed.
func New(host Host, dir *enrol.Dir) *Keys { return &Keys{host: host, dir: dir} }

// Load gives the keys.
func (k *Keys) Load() ([][]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.keys == nil {
		keys, err := k.dir.GossipKeys()
		if err != nil {
			return nil, err
		}
		k.keys = keys
	}
	return k.keys, nil
}

// Use gives the ring the keys as they are now.
func (k *Keys) Use() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.useLocked()
}

func (k *Keys) useLocked() {
	if ring := k.host.Ring(); ring != nil && k.keys != nil {
		if err := ring.SetKeys(k.keys); err != nil {
			k.host.Log("gossip").Warn("gossip keys not taken into use", "err", err)
		}
	}
}

// A host that was told false keys is noticed by nobody: its connections still
// work, and memberlist falls back to them. When it could open no packet for so
// long, and refused some, it asks for the keys whatever their version.
const (
	doubtedAfter = time.Minute
	doubtedFor   = 20 // packets
)

// Wanted is the version that a heartbeat says is held; 0 asks for the keys.
func (k *Keys) Wanted() uint32 {
	var s gossip.Stats
	if ring := k.host.Ring(); ring != nil {
		s = ring.Stats()
	}
	now := k.host.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	if s.PacketsOpened != k.opened || s.PacketsRefused < k.refused || k.since.IsZero() { // another ring counts anew
		k.opened, k.refused, k.since = s.PacketsOpened, s.PacketsRefused, now
	}
	if now.Sub(k.since) >= doubtedAfter && s.PacketsRefused-k.refused >= doubtedFor {
		return 0
	}
	return k.version
}

// Take takes what a voter said for use, also an older version (see Rotation.For),
// unless another voter has answered since with a newer one. Asked is what the
// heartbeat named.
func (k *Keys) Take(said *rpc.GossipKeys, asked uint32) {
	if said == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if asked != 0 && asked != k.version && said.Version < k.version {
		return
	}
	if said.Version == k.version && slices.EqualFunc(said.Keys, k.keys, bytes.Equal) {
		return
	}
	// A host that starts with keys that count no more is alone until its first
	// heartbeat. That is better than to be alone now.
	log := k.host.Log("gossip")
	if err := k.dir.SaveGossipKeys(said.Keys); err != nil {
		log.Warn("gossip keys not written down", "err", err)
	}
	log.Info("gossip keys changed", "version", said.Version, "was", k.version)
	k.version, k.keys = said.Version, said.Keys
	k.host.Beat() // the leader waits to hear of it
	k.useLocked()
}
