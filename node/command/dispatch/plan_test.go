package dispatch

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

func planItems(n int) []rpc.CarryItem {
	items := make([]rpc.CarryItem, n)
	for i := range items {
		items[i] = rpc.CarryItem{Node: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Index: uint32(i)}
	}
	return items
}

func planCommand(n int) fleet.CommandID {
	return fleet.CommandID(fmt.Sprintf("00000000-0000-4000-8000-%012x", n))
}

// planHour is a time in the nth hour.
func planHour(n int) time.Time { return time.Unix(int64(n)*3600+int64(n)%3600, 0) }

// depth is how many levels of hosts a list of subtrees has.
func depth(branches [][]rpc.CarryItem) int {
	deepest := 0
	for _, b := range branches {
		deepest = max(deepest, 1+depth(relay.Children(b)))
	}
	return deepest
}

// Up to MaxDirect targets need no tree. More are spread evenly over about √n branches of two levels, and
// each target appears once.
func TestPlan(t *testing.T) {
	for _, tc := range []struct{ n, width, depth int }{
		{0, 0, 0}, {1, 0, 0}, {64, 0, 0}, {65, 9, 2}, {100, 10, 2}, {500, 23, 2}, {10000, 100, 2}, {50000, 224, 2},
	} {
		t.Run(fmt.Sprint(tc.n), func(t *testing.T) {
			items := planItems(tc.n)

			plan := Plan(planHour(1), items, MaxDirect)

			if len(plan) != tc.width || depth(plan) != tc.depth {
				t.Fatalf("%d branches of depth %d, want %d and %d", len(plan), depth(plan), tc.width, tc.depth)
			}
			if plan == nil {
				return
			}

			seen := map[fleet.NodeID]bool{}
			smallest, largest := tc.n, 0
			for _, b := range plan {
				o := &rpc.CarryOrder{Items: b}
				if err := o.Validate(); err != nil {
					t.Fatalf("a branch is no valid order: %v", err)
				}
				smallest, largest = min(smallest, len(b)), max(largest, len(b))

				for _, item := range b {
					if seen[item.Node] || items[item.Index].Node != item.Node {
						t.Fatalf("%s appears twice, or under the index of another target", item.Node)
					}
					seen[item.Node] = true
				}
			}

			if len(seen) != tc.n {
				t.Errorf("the plan has %d targets, want %d", len(seen), tc.n)
			}
			if largest-smallest > 1 {
				t.Errorf("the branches have %d to %d targets, want a difference of at most 1", smallest, largest)
			}
		})
	}
}

// Commands in the same hour use the same tree regardless of target order, and over many hours
// all hosts share the relaying.
func TestPlanRotatesHourly(t *testing.T) {
	const hosts, hours = 100, 1000
	items := planItems(hosts)
	turned := slices.Clone(items)
	slices.Reverse(turned)

	carries := map[fleet.NodeID]int{}
	for h := range hours {
		plan := Plan(planHour(h), items, MaxDirect)
		if h < 10 && !reflect.DeepEqual(plan, Plan(planHour(h).Truncate(time.Hour), turned, MaxDirect)) {
			t.Fatalf("hour %d has two plans", h)
		}
		for _, b := range plan {
			carries[b[0].Node]++
		}
	}

	// Each host is a relay 100 times on average, with a standard deviation of 9.5.
	for node, n := range carries {
		if n < 50 || n > 150 {
			t.Errorf("%s is a relay in %d of %d hours, want about 100", node, n, hours)
		}
	}
	if len(carries) != hosts {
		t.Errorf("%d of %d hosts are ever a relay, want all", len(carries), hosts)
	}
}
