package vulncmd

import (
	"testing"

	"fleet/node/fleet"
)

// Two hosts are named web. One is affected, and the other is unknown.
func TestTallyOfNamesakes(t *testing.T) {
	affected := fleet.Vulnerability{
		Hosts:    1,
		ByStatus: map[fleet.ExposureStatus]int{fleet.FixAvailable: 1},
		Findings: []fleet.ExposureFinding{{Hosts: []string{"web"}}},
	}
	r := &fleet.DescribeExposureResult{
		Hosts:           2,
		Vulnerabilities: []fleet.Vulnerability{affected},
		Unknown:         []fleet.UnknownFacts{{Name: "web"}},
		NotAffected:     new(0),
	}

	if got, want := tally(r), "1 affected (1 fix available), 0 not affected, 1 unknown"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
