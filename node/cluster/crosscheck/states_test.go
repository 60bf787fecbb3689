package crosscheck

import (
	"slices"
	"testing"

	"fleet/node/fleet"
)

func TestOutliers(t *testing.T) {
	a, b, c := fleet.Sum([]byte("a")), fleet.Sum([]byte("b")), fleet.Sum([]byte("c"))
	for _, test := range []struct {
		name   string
		hashes map[fleet.NodeID]fleet.Digest
		want   []fleet.NodeID
	}{
		{"nobody", nil, nil},
		{"all alike", map[fleet.NodeID]fleet.Digest{"1": a, "2": a, "3": a}, nil},
		{"one of three", map[fleet.NodeID]fleet.Digest{"1": a, "2": b, "3": a}, []fleet.NodeID{"2"}},
		{"two of five, each its own", map[fleet.NodeID]fleet.Digest{"1": a, "2": b, "3": a, "4": a, "5": c}, []fleet.NodeID{"2", "5"}},
		{"two that differ", map[fleet.NodeID]fleet.Digest{"1": a, "2": b}, []fleet.NodeID{"1", "2"}},
		{"three that differ", map[fleet.NodeID]fleet.Digest{"1": a, "2": b, "3": c}, []fleet.NodeID{"1", "2", "3"}},
	} {
		if got := outliers(test.hashes); !slices.Equal(got, test.want) {
			t.Errorf("%s: %v, want %v", test.name, got, test.want)
		}
	}
}
