package state

// GossipKeys holds the gossip encryption key and, during a rotation, a second key that only decrypts.
type GossipKeys struct {
	Version uint32      `msgpack:"v"` // starts at 1 and increases with each rotation step
	Keys    []GossipKey `msgpack:"k"` // one or two keys; the first encrypts, and all decrypt
	Stepped int64       `msgpack:"s"` // time of the last rotation step
	Index   uint64      `msgpack:"i"` // log index at which the newest key was made; 0 for genesis
}

// GossipKey is one gossip encryption key.
type GossipKey struct {
	N    uint32 `msgpack:"n"` // sequence number, starting at 1
	Key  []byte `msgpack:"k"` // only encrypts gossip; grants no permissions
	Made int64  `msgpack:"m"` // creation time, in Unix nanoseconds
}

// Spreading reports whether the newest key is accepted for decryption but not yet used for encryption.
func (g *GossipKeys) Spreading() bool { return len(g.Keys) == 2 && g.Keys[1].N > g.Keys[0].N }

// Retiring reports whether an old key is still accepted for decryption.
func (g *GossipKeys) Retiring() bool { return len(g.Keys) == 2 && g.Keys[1].N < g.Keys[0].N }

// Newest returns the most recently created key.
func (g *GossipKeys) Newest() GossipKey {
	if g.Spreading() {
		return g.Keys[1]
	}
	return g.Keys[0]
}

// Raw returns the key bytes, as gossip.Config expects them.
func (g *GossipKeys) Raw() [][]byte {
	raw := make([][]byte, len(g.Keys))
	for i, k := range g.Keys {
		raw[i] = k.Key
	}
	return raw
}

// GossipKeys returns the gossip keys, or nil before genesis.
func (v View) GossipKeys() *GossipKeys { return first[GossipKeys](v, "gossipkeys", "id", "") }

// PutGossipKeys sets the gossip keys.
func (t *Txn) PutGossipKeys(g *GossipKeys) { t.put("gossipkeys", g) }
