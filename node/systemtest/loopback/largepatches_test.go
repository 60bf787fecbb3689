package loopback

import (
	"net"
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
)

// Above 500 hosts, the voter sends equal rows once. The result must be the same as for few hosts.
func TestPatchStateOfManyHosts(t *testing.T) {
	testcheck.Long(t)
	ctx := t.Context()
	f := startFleet(t, devfleet.Options{
		Dir: t.TempDir(), Nodes: 3, Quorum: 3, Version: "dev", Starter: noop, Timing: &node.Timing{Crowded: true},
	})
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	defer silent.Close()
	hosts := enrolSimulated(ctx, t, f, 520, silent.Addr().String())
	storeReports(ctx, t, f, hosts)

	api := openAdmin(t, f)
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	testcheck.NoError(t, err)
	nodes = slices.Delete(nodes, 100, 110) // rows of these hosts arrive, and must be ignored
	load := func(nodes []fleet.NodeView) map[fleet.NodeID]*patching.Host {
		set := patching.NewSet(nodes, time.Now())
		testcheck.NoError(t, set.Load(ctx, api, patching.MaxAge{}))
		return set.Hosts
	}

	all := load(nodes)

	// Compare each host with what a request for at most 300 hosts returns.
	withPatches := 0
	for some := range slices.Chunk(nodes, 300) {
		for id, want := range load(some) {
			for _, column := range []string{"node", "labels"} { // rows that hosts share cannot have these
				delete(want.Summary, column)
			}
			if got := all[id]; !reflect.DeepEqual(got, want) {
				t.Fatalf("got  %+v with %+v\nwant %+v with %+v", got, got.Report, want, want.Report)
			}
			if want.Report != nil && len(want.Report.Patches) > 0 {
				withPatches++
			}
		}
	}

	// One host in seven lacks an update. Without them, the comparison would show little.
	if withPatches < 60 {
		t.Errorf("%d hosts have patches, want at least 60", withPatches)
	}
}
