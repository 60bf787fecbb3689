package voters

import (
	"testing"

	"fleet/node/fleet"
)

func TestCandidateMustBeRequestedAndMatchItsID(t *testing.T) {
	a, b, c := fleet.PublicKey{1}, fleet.PublicKey{2}, fleet.PublicKey{3}
	valid, wrongKey, unrequested := fleet.NodeIDOf(a), fleet.NodeIDOf(b), fleet.NodeIDOf(c)
	r := Change{nodes: []fleet.NodeView{{InstanceId: valid, PublicKey: a[:]}, {InstanceId: wrongKey, PublicKey: a[:]}, {InstanceId: unrequested, PublicKey: c[:]}}}
	for id, want := range map[fleet.NodeID]fleet.PublicKey{valid: a, wrongKey: {}, unrequested: {}} {
		if got, err := r.keys([]fleet.NodeID{valid, wrongKey})(id); got != want || (err == nil) != (id == valid) {
			t.Errorf("%s: got %v, %v; want %v", id, got, err, want)
		}
	}
}
