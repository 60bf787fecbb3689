// Package gossipkeys rotates the gossip encryption key. The leader creates a new key when an
// operator requests it, when a host that knows the current key is removed, or when the key is
// old. Hosts receive it in heartbeat responses, after which the old key is dropped. An offline
// host gets it with its first heartbeat, which does not depend on gossip.
package gossipkeys

import (
	"bytes"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/gossip"
	"fleet/node/cluster/enrollment"
	"fleet/node/peer/rpc"
)

// Host is the host that uses the keys.
type Host interface {
	Ring() *gossip.Ring // nil while gossip is not running
	Beat()              // sends a heartbeat now
	Now() time.Time
	Log(component string) *slog.Logger
}

// Keys are the gossip keys that a host uses.
type Keys struct {
	host Host
	dir  *enrollment.Dir

	mu      sync.Mutex // guards the fields below
	version uint32     // 0 until received from a voter
	keys    [][]byte   // nil until loaded

	// The decrypted and rejected packet counts when a decryption was last observed, and the time
	// of that observation.
	opened, refused uint64
	since           time.Time
}

// New returns Keys that are loaded lazily from the data directory.
func New(host Host, dir *enrollment.Dir) *Keys { return &Keys{host: host, dir: dir} }

// Load returns the keys, reading them from disk on first use.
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

// Use installs the current keys in the gossip layer.
func (k *Keys) Use() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.useLocked()
}

func (k *Keys) useLocked() {
	if ring := k.host.Ring(); ring != nil && k.keys != nil {
		if err := ring.SetKeys(k.keys); err != nil {
			k.host.Log("gossip").Warn("cannot install gossip keys", "err", err)
		}
	}
}

// Wrong keys would go unnoticed, because the host's connections still work and memberlist
// falls back to them. So a host that has decrypted no packet for suspectAfter, and has
// rejected at least suspectPackets, requests the keys regardless of their version.
const (
	suspectAfter   = time.Minute
	suspectPackets = 20
)

// Wanted returns the key version to report in a heartbeat. Zero requests the keys.
func (k *Keys) Wanted() uint32 {
	var s gossip.Stats
	if ring := k.host.Ring(); ring != nil {
		s = ring.Stats()
	}
	now := k.host.Now()

	k.mu.Lock()
	defer k.mu.Unlock()
	decrypted := s.PacketsOpened != k.opened
	restarted := s.PacketsRefused < k.refused // the counters reset when gossip restarts
	if decrypted || restarted || k.since.IsZero() {
		k.opened = s.PacketsOpened
		k.refused = s.PacketsRefused
		k.since = now
	}

	if now.Sub(k.since) >= suspectAfter && s.PacketsRefused-k.refused >= suspectPackets {
		return 0
	}
	return k.version
}

// Update installs the keys from a heartbeat response. It accepts an older version (see
// Rotation.For), unless another voter has since sent a newer one. reported is the version that
// the heartbeat carried.
func (k *Keys) Update(received *rpc.GossipKeys, reported uint32) {
	if received == nil {
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	changedSinceHeartbeat := reported != 0 && reported != k.version
	if changedSinceHeartbeat && received.Version < k.version {
		return
	}
	if received.Version == k.version && slices.EqualFunc(received.Keys, k.keys, bytes.Equal) {
		return
	}

	// Use the keys even if saving them fails. Stale keys on disk only isolate the host from a
	// restart until its first heartbeat.
	log := k.host.Log("gossip")
	if err := k.dir.SaveGossipKeys(received.Keys); err != nil {
		log.Warn("cannot save gossip keys", "err", err)
	}
	log.Info("gossip keys changed", "version", received.Version, "was", k.version)

	k.version = received.Version
	k.keys = received.Keys
	k.host.Beat() // the leader is waiting for confirmation
	k.useLocked()
}
