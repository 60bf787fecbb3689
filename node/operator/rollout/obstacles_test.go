package rollout

import (
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/upgradeorder"
)

func TestPlanSkipsHostsThatCannotUpgrade(t *testing.T) {
	order := upgradeorder.Order{Programs: []upgradeorder.Program{{Platform: "linux/amd64"}}}
	container, arm, ordinary, unknown, upgraded := hostN(1), hostN(2), hostN(3), hostN(4), hostN(5)
	upgraded.Digest = fleet.Sum([]byte("new"))
	o := Options{
		Canary:    1,
		installed: map[fleet.Digest]bool{upgraded.Digest: true},
		obstacles: map[fleet.NodeID]string{
			container.ID: obstacle(order, false, "x86_64"),
			arm.ID:       obstacle(order, true, "aarch64"),
			ordinary.ID:  obstacle(order, true, "x86_64"),
			upgraded.ID:  notUnderSystemd,
		},
	}

	hosts := []Host{container, arm, ordinary, unknown, upgraded}
	if got := makePlan(hosts, o).Hosts(); got != 4 {
		t.Errorf("the default plan has %d hosts, want 4", got)
	}

	o.SkipUnsupported = true
	plan := makePlan(hosts, o)
	if got, want := describe(plan), "canaries/1/0: h3; hosts/1/0: h4; done: h5"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got := strings.Join(Names(plan.skipped), " "); got != "h1 h2" {
		t.Errorf("skipped %s, want h1 h2", got)
	}
}
