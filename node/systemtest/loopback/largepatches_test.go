package loopback

import (
	"context"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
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
	f, err := devfleet.Start(ctx, devfleet.Options{
		Dir: t.TempDir(), Nodes: 3, Quorum: 3, Version: "dev", Starter: noop, Timing: &node.Timing{Crowded: true}, Logger: slog.New(slog.DiscardHandler),
	})
	testcheck.NoError(t, err)
	defer func() { testcheck.NoError(t, f.Stop(context.WithoutCancel(ctx))) }()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	testcheck.NoError(t, err)
	defer silent.Close()
	hosts := enrolSimulated(ctx, t, f, 520, silent.Addr().String())
	storeReports(ctx, t, f, hosts)
	api, err := client.Open(ctx, f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	testcheck.NoError(t, err)
	nodes = slices.Delete(nodes, 100, 110) // rows of these hosts arrive, and must be ignored
	load := func(nodes []fleet.NodeView) map[fleet.NodeID]*patching.Host {
		set := patching.NewSet(nodes, time.Now())
		testcheck.NoError(t, set.Load(ctx, api, patching.MaxAge{}))
		return set.Hosts
	}
	all, withPatches := load(nodes), 0
	for some := range slices.Chunk(nodes, 300) {
		for id, want := range load(some) {
			for _, column := range []string{"node", "labels"} {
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
	if withPatches < 60 {
		t.Errorf("only %d hosts have patches", withPatches)
	}
}
