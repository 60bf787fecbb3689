package relay

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

func TestDuplicatesWithinOneMessage(t *testing.T) {
	var got []rpc.DeliverState
	p := &Parent{}
	p.cfg.OnReports = func(_ fleet.NodeID, reports []rpc.CarrySaid) {
		for _, report := range reports {
			got = append(got, report.State)
		}
	}
	c := newChild([]rpc.CarryItem{{Index: 1}}, nil)
	staged := rpc.CarrySaid{Index: 1, State: rpc.DeliverStaged}
	accepted := rpc.CarrySaid{Index: 1, State: rpc.DeliverAccepted}

	var failure Failure
	fresh := p.handleReports(c, []rpc.CarrySaid{staged, accepted, accepted, staged}, &failure)

	if want := []rpc.DeliverState{staged.State, accepted.State}; !slices.Equal(got, want) {
		t.Errorf("passed on %v, want %v", got, want)
	}
	if fresh != 1 || failure.Duplicates != 2 || c.known[1] != accepted.State {
		t.Errorf("%d fresh, %d duplicates, last state %v", fresh, failure.Duplicates, c.known[1])
	}
}
