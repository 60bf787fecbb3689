package identity

import (
	"context"
	"fmt"

	"fleet/node/fleet"
)

// Emergency is what the root key signs to open one session without a quorum.
type Emergency struct {
	Binding [32]byte // TLS exporter value of the session's connection
	Node    fleet.NodeID
	Account string
}

func (e Emergency) message() []byte {
	return fmt.Appendf(nil, "%s%s\x00%s", e.Binding[:], e.Node, e.Account)
}

// Sign authorizes the session.
func (e Emergency) Sign(root PrivateKey) []byte { return root.Sign(UseEmergency, e.message()) }

// SignContext is Sign for a root key that may be in ssh-agent.
func (e Emergency) SignContext(ctx context.Context, root PrivateKey) ([]byte, error) {
	return root.SignContext(ctx, UseEmergency, e.message())
}

// Verify reports whether the root key authorized the session.
func (e Emergency) Verify(root fleet.PublicKey, signature []byte) bool {
	return Verify(root, UseEmergency, e.message(), signature)
}

// ID returns the session's ID. It is derived from the signed message, so a host cannot
// report under the ID of another session.
func (e Emergency) ID() fleet.CommandID {
	b := fleet.Sum(e.message())
	b[6] = b[6]&0x0f | 0x80 // UUID version 8
	b[8] = b[8]&0x3f | 0x80 // UUID variant
	return fleet.CommandID(fmt.Sprintf("%x-%x-%x-%x-%x", b[0:4], b[4:6], b[6:8], b[8:10], b[10:16]))
}
