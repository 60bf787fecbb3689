package api

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/raftfsm/state"
)

func TestWatchTranslatesReasons(t *testing.T) {
	f := newFixture(t)
	f.fill(2)
	id := f.send(1, fleet.Success, fleet.Undeliverable)
	reasons := map[fleet.InvocationState]string{fleet.Success: "rebooted", fleet.Undeliverable: fleet.ReasonOffline}
	f.write(func(txn *state.Txn) {
		command := *txn.Command(id)
		command.DocumentName = definition.PatchDocument
		txn.PutCommand(&command)

		rows := slices.Clone(txn.Invocations(id))
		for i := range rows {
			rows[i].Reason = reasons[rows[i].State]
		}
		txn.PutShard(&state.Shard{Command: id, Rows: rows})
	})

	got := map[fleet.NodeID]fleet.InvocationEvent{}
	testcheck.NoError(t, f.client().Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id}, func(e fleet.WatchEvent) error {
		if e.Invocation != nil {
			got[e.Invocation.InstanceId] = *e.Invocation
		}
		return nil
	}))
	if e := got[nodeID(1)]; e.PatchRemark == nil || !e.PatchRemark.Rebooted || e.ReasonCode != "" {
		t.Errorf("the patched host has the event %+v", e)
	}
	if e := got[nodeID(2)]; e.PatchRemark != nil || e.ReasonCode != fleet.HostOffline {
		t.Errorf("the offline host has the event %+v", e)
	}
}
