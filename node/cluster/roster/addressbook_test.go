package roster

import (
	"testing"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
)

// A voter's new address is often saved as a fallback before the voter answers there.
func TestNewFirstAddressIsSaved(t *testing.T) {
	at := func(node fleet.NodeID, host string) enrollment.Peer {
		return enrollment.Peer{Node: node, Address: host + ":7790"}
	}
	old, moved, fallback, other := at("a", "10.0.0.1"), at("a", "10.0.0.2"), at("a", "10.0.0.3"), at("b", "10.0.0.4")
	p := NewAddressBook()
	p.MarkSaved([]enrollment.Peer{old, other, moved, fallback})
	if !p.Changed([]enrollment.Peer{moved, other, old, fallback}) {
		t.Error("a new first address is not saved")
	}
	if p.Changed([]enrollment.Peer{other, old, fallback, moved}) {
		t.Error("another order of hosts or fallbacks causes a write")
	}
}
