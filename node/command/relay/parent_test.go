package relay

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

func TestDuplicatesWithinOneMessage(t *testing.T) {
	var got []rpc.DeliverState
	p := &Parent{}
	p.cfg.OnReports = func(_ fleet.NodeID, reports []rpc.CarrySaid) map[int]bool {
		for _, report := range reports {
			got = append(got, report.State)
		}
		return nil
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

func TestRejectedReportCountsAgainstTheChild(t *testing.T) {
	p := &Parent{}
	p.cfg.OnReports = func(fleet.NodeID, []rpc.CarrySaid) map[int]bool { return map[int]bool{1: true} }
	c := newChild([]rpc.CarryItem{{Index: 1, Node: "first"}, {Index: 2, Node: "second"}}, nil)
	valid := rpc.CarrySaid{Index: 1, State: rpc.DeliverAccepted}
	invalid := rpc.CarrySaid{Index: 2, State: rpc.DeliverAccepted}

	var failure Failure
	fresh := p.handleReports(c, []rpc.CarrySaid{valid, invalid, invalid}, &failure)

	if fresh != 1 || c.known[2] != noState {
		t.Errorf("%d fresh targets and state %v of the rejected one, want 1 and none", fresh, c.known[2])
	}
	if failure.Invalid != 2 || failure.About != "second" {
		t.Errorf("%d invalid reports about %q, want 2 about the second host", failure.Invalid, failure.About)
	}
}

// steadyChild reports one more of its targets at each call of Recv.
type steadyChild struct{ unreported []rpc.CarryItem }

func (*steadyChild) Send(*rpc.CarryDown) error { return nil }
func (*steadyChild) Close() error              { return nil }

func (c *steadyChild) Recv() (*rpc.CarryUp, error) {
	if len(c.unreported) == 0 {
		return nil, io.EOF
	}
	report := rpc.CarrySaid{Index: c.unreported[0].Index, State: rpc.DeliverDone}
	c.unreported = c.unreported[1:]
	return &rpc.CarryUp{Said: []rpc.CarrySaid{report}}, nil
}

// A parent that is slow to handle reports must not take that for the child's silence.
func TestBusyParentKeepsItsChild(t *testing.T) {
	items := make([]rpc.CarryItem, 20)
	for i := range items {
		items[i].Index = uint32(i)
	}
	cfg := ParentConfig{
		Open: func(context.Context, fleet.NodeID, *rpc.CarryOrder) (Stream, error) { return &steadyChild{items}, nil },
		OnReports: func(fleet.NodeID, []rpc.CarrySaid) map[int]bool {
			time.Sleep(time.Minute)
			return nil
		},
		Pace: &Pace{},
	}

	synctest.Test(t, func(t *testing.T) {
		unanswered, failure := NewParent(cfg, &rpc.CarryOrder{}).runChild(t.Context(), nil, Flat(items))
		if len(unanswered) > 0 {
			t.Errorf("%d targets were taken from the child: %s", len(unanswered), failure.Reason)
		}
	})
}
