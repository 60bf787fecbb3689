package downtime

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

// largeRun is a leader with one staged installation on all of its hosts.
type largeRun struct {
	*leader
	command *fleet.Command
	queries atomic.Int64
}

func (r *largeRun) PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	r.queries.Add(1)
	return r.leader.PatchState(ctx, id, req)
}

func noCluster(int) string { return "" }

func inPairs(host int) string { return fmt.Sprint("pair", host/2) }

func newLargeRun(hosts int, cluster func(host int) string) *largeRun {
	r := &largeRun{leader: &leader{store: state.New(), responses: map[fleet.NodeID]*rpc.PatchStateResponse{}}}
	r.command = &fleet.Command{
		ID:               "run",
		DocumentName:     definition.PatchDocument,
		Parameters:       wire.MustMarshal(map[string][]string{"Operation": {fleet.PatchInstall}}),
		MaxConcurrency:   "10%",
		ExecutionSeconds: 1800,
	}

	tx := r.store.Write()
	defer tx.Commit()
	for i := range hosts {
		id := fleet.NodeID(fmt.Sprintf("host%05d", i))
		tx.PutNode(&fleet.Node{ID: id, Labels: map[string]string{fleet.ClusterLabel: cluster(i)}})
		r.command.Targets = append(r.command.Targets, id)
	}
	tx.PutCommand(r.command)
	return r
}

// setFirst gives the first n targets a state, and makes the others wait.
func (r *largeRun) setFirst(n int, to fleet.InvocationState) {
	rows := make([]fleet.Invocation, len(r.command.Targets))
	for i := range rows {
		rows[i] = fleet.Invocation{Index: uint32(i), State: fleet.Staged}
		if i < n {
			rows[i].State = to
		}
	}

	tx := r.store.Write()
	defer tx.Commit()
	for some := range slices.Chunk(rows, fleet.ShardSize) {
		tx.PutShard(&state.Shard{Command: r.command.ID, N: some[0].Index / fleet.ShardSize, Rows: some})
	}
}

// runMonitor makes some passes, and returns the number of their queries.
func (r *largeRun) runMonitor(t *testing.T, m *monitor, passes int) int {
	t.Helper()
	r.queries.Store(0)
	for range passes {
		testcheck.NoError(t, r.SetConditions(t.Context(), m.collectConditions(t.Context(), r.store.View)))
	}
	return int(r.queries.Load())
}

func TestTurnCostsTheSameInALargerRun(t *testing.T) {
	allocations := map[int]float64{}
	for _, hosts := range []int{200, 2000} {
		r := newLargeRun(hosts, inPairs)
		r.setFirst(hosts/10, fleet.InProgress)
		g := New(r)
		running := identity.Peer{Node: r.command.Targets[0]}
		waiting := r.command.Targets[hosts-1]

		allocations[hosts] = testing.AllocsPerRun(10, func() {
			if isHeld := g.Apart(t.Context(), r.command); isHeld(waiting) {
				t.Error("a member of an idle cluster is held")
			}
			_, err := g.handlePatchBegin(t.Context(), running, &rpc.PatchBeginRequest{Command: r.command.ID})
			testcheck.NoError(t, err)
		})
	}

	t.Logf("allocations by number of hosts: %v", allocations)
	if allocations[2000] > 1.2*allocations[200] {
		t.Error("they grow with the run")
	}
}

func TestInstallingHostsAreQueriedInRotation(t *testing.T) {
	const hosts = 1000
	r := newLargeRun(hosts, noCluster)
	r.setFirst(hosts, fleet.InProgress)

	queries := r.runMonitor(t, newMonitor(New(r)), maxPollPeriod)
	if recorded := len(r.store.Conditions(state.PatchHostPrefix)); queries != hosts || recorded != hosts {
		t.Errorf("%d queries recorded %d hosts, want %d of each", queries, recorded, hosts)
	}
}

func TestClusterMembersAreRecordedAtOnce(t *testing.T) {
	const hosts = 4 * routineQueries
	r := newLargeRun(hosts, inPairs)
	r.setFirst(hosts, fleet.InProgress)

	r.runMonitor(t, newMonitor(New(r)), 1)
	if recorded := len(r.store.Conditions(state.PatchHostPrefix)); recorded != hosts {
		t.Errorf("%d of %d hosts are recorded", recorded, hosts)
	}
}

// Most of these hosts finish before their place in the rotation comes.
func TestQueriesAfterAnInstallation(t *testing.T) {
	const hosts, passes = 4 * routineQueries, 3
	for name, c := range map[string]struct {
		result      fleet.InvocationState
		trouble     string
		queriesEach int
	}{
		"healthy":   {result: fleet.Success, queriesEach: 1},
		"harmed":    {result: fleet.Failed, trouble: "dead", queriesEach: passes},
		"cancelled": {result: fleet.Cancelled, queriesEach: passes},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newLargeRun(hosts, noCluster)
			m := newMonitor(New(r))
			r.setFirst(hosts, fleet.InProgress)
			r.runMonitor(t, m, 1)

			r.setFirst(hosts, c.result)
			for _, id := range r.command.Targets {
				r.responses[id] = &rpc.PatchStateResponse{Trouble: c.trouble}
			}
			if got := r.runMonitor(t, m, passes); got != c.queriesEach*hosts {
				t.Errorf("%s: %d queries, want %d", name, got, c.queriesEach*hosts)
			}
			for _, id := range r.command.Targets {
				if got := r.store.PatchHost(id).Problem(); got != c.trouble {
					t.Fatalf("%s: %s has the problem %q, want %q", name, id, got, c.trouble)
				}
			}
		})
	}
}
