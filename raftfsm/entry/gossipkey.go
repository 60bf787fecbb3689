package entry

import (
	"fleet/node/fleet"
)

// GossipKeySize is the size of a gossip key, in bytes.
const GossipKeySize = 32

// GossipStep is a step of a gossip key rotation. The numbers are persisted in logs, so never
// change or reuse one.
type GossipStep uint8

// Rotation steps. Each must reach the hosts before the next starts.
const (
	GossipKeyMade    GossipStep = 1 // hosts also decrypt with the new key
	GossipKeyUsed    GossipStep = 2 // hosts encrypt with the new key, and still decrypt with the old one
	GossipKeyDropped GossipStep = 3 // the old key is removed
)

// GossipKey is one step of a gossip key rotation. It needs no operator signature: the key
// grants no permissions, and a bad rotation only disrupts gossip, which the leader can do
// anyway. If an operator requested the rotation, the entry carries the signed request, and
// Apply verifies it.
type GossipKey struct {
	Stamp   int64      `msgpack:"s"`
	Step    GossipStep `msgpack:"t"`
	Version uint32     `msgpack:"v"`           // expected current version of the keys, so that a step applies only once
	Key     []byte     `msgpack:"k,omitempty"` // the new key; only with GossipKeyMade
	Request []byte     `msgpack:"q,omitempty"` // RotateGossipKeyV1, with GossipKeyMade only
	Proof   []byte     `msgpack:"p,omitempty"`
}

// Kind returns KindGossipKey.
func (*GossipKey) Kind() Kind { return KindGossipKey }

// Check validates the fields.
func (k *GossipKey) Check() error {
	if err := CheckStamp(k.Stamp); err != nil {
		return err
	}
	if k.Step < GossipKeyMade || k.Step > GossipKeyDropped {
		return fleet.Errorf(fleet.Invalid, "unknown gossip key rotation step %d", k.Step)
	}

	if k.Step != GossipKeyMade {
		if len(k.Key)+len(k.Request)+len(k.Proof) > 0 {
			return fleet.Errorf(fleet.Invalid, "only the first step of a rotation has a key and a request")
		}
		return nil
	}

	if len(k.Key) != GossipKeySize {
		return fleet.Errorf(fleet.Invalid, "the gossip key has %d bytes, expected %d", len(k.Key), GossipKeySize)
	}
	if len(k.Request) == 0 && len(k.Proof) == 0 {
		return nil // no operator requested this rotation
	}
	if err := checkBytes("request", k.Request, MaxRequest); err != nil {
		return err
	}
	return checkBytes("proof", k.Proof, MaxProof)
}

// RotateGossipKeyV1 is the signed request for a rotation. It has no fields.
type RotateGossipKeyV1 struct{}

// ParseRotateGossipKey reads the request of a rotation.
func ParseRotateGossipKey(b []byte) (*RotateGossipKeyV1, error) { return parse[RotateGossipKeyV1](b) }

func (*RotateGossipKeyV1) check() error { return nil }
