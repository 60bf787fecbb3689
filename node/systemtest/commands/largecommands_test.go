package commands

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/executions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/raftfsm/state"
)

// fillFleet enrolls hosts in a patch group that has a baseline, until the fleet is full.
func fillFleet(t *testing.T, api *client.Client, store *state.Store) {
	_, err := api.Define(t.Context(), "Baseline", []client.Change{{
		DefineItem: fleet.DefineItem{Name: "web"},
		Content:    []byte(`{"OperatingSystem":"DEBIAN","PatchGroups":["web"],"ApprovedPatches":["curl"]}`),
	}})
	testcheck.NoError(t, err)

	txn, labels := store.Write(), map[string]string{definition.PatchGroup: "web"}
	for i := txn.NodeCount(); i < fleet.MaxHosts; i++ {
		txn.PutNode(&fleet.Node{
			ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: fmt.Sprint("x", i), Key: fleet.PublicKey{byte(i), byte(i >> 8)}, Labels: labels,
		})
	}
	txn.Commit()
}

// Detached patching of a full fleet is split into rounds. The hosts are offline, so each round ends as
// soon as it starts.
func TestDetachedPatchingOfAFullFleet(t *testing.T) {
	testcheck.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 0)
		defer f.StopAll()
		ctx, api, store := t.Context(), f.Client(), f.Nodes["n1"].Voter().Store()
		time.Sleep(2 * time.Minute) // a new leader waits before it skips offline hosts
		fillFleet(t, api, store)

		hosts, err := targets.Resolve(ctx, api, targets.Selector{Sets: []string{"*"}, Exclude: []string{"n1"}})
		testcheck.NoError(t, err)
		set, limits := patching.NewSet(hosts.Nodes, time.Now()), rollout.Options{AtOnce: rollout.Portion{N: 10, Percent: true}}
		plan, err := set.Plan(ctx, api, limits)
		testcheck.NoError(t, err)
		install, err := set.Prepare(ctx, api, patching.Options{}, patching.Installation{})
		testcheck.NoError(t, err)

		id, err := install.Start(ctx, api, plan, limits)
		testcheck.NoError(t, err)

		ended, err := executions.Wait(ctx, api, id, func(*fleet.ExecutionView, error) {})
		testcheck.NoError(t, err)
		var got []string
		for _, step := range ended.Steps {
			got = append(got, fmt.Sprint(windows.StepName(&step), " ", step.Hosts.Offline))
		}
		if want := "patch (round 1) 4096, patch (round 2) 4096, patch (round 3) 1907"; strings.Join(got, ", ") != want {
			t.Errorf("steps %q, want %s", got, want)
		}
	})
}

// A query and a script each address every host of a full fleet. The hosts are enrolled
// but have no agents, so this test only checks that the leader accepts each command.
func TestCommandsListAFullFleet(t *testing.T) {
	testcheck.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 0)
		defer f.StopAll()
		api, store := f.Client(), f.Nodes["n1"].Voter().Store()
		ctx := t.Context()
		fillFleet(t, api, store)

		rows, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: "SELECT node FROM node", MaxRows: fleet.MaxHosts})
		if err != nil || rows.More || len(rows.Rows) != fleet.MaxHosts {
			t.Errorf("query: %d rows, %v; want one for each host", len(rows.Rows), err)
		}

		// A long script and the list of all hosts fit in one request.
		hosts, err := targets.Resolve(ctx, api, targets.Selector{Sets: []string{"*"}, Exclude: []string{"n1"}})
		testcheck.NoError(t, err)
		script := run.Document("AWS-RunShellScript", map[string][]string{"commands": {strings.Repeat("#", 70<<10)}}, run.Options{})
		_, err = script.Bind(ctx, api, hosts)
		testcheck.NoError(t, err)

		// A single patch command for all hosts does not; see TestDetachedPatchingOfAFullFleet.
		_, err = run.Document(patchspec.Document, map[string][]string{"Operation": {patchspec.Scan}}, run.Options{}).Bind(ctx, api, hosts)
		testcheck.Error(t, err, fleet.TooLarge, "the limit is")

		script.Parameters()["commands"] = []string{"true"} // a short script makes the leader's delivery attempts cheaper
		if sent, err := script.Send(t.Context(), api); err != nil || sent.TargetCount != fleet.MaxHosts-1 {
			t.Errorf("script: %d targets, %v; want all but one", sent.TargetCount, err)
		}
	})
}
