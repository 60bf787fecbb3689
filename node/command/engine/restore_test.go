package engine

import (
	"bytes"
	"io"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// Each state must restore on a new voter, and on one that stayed behind at any earlier state.
func TestSnapshotsOfRuns(t *testing.T) {
	w := newFleet(t)
	var earlier [][]byte
	restores := func(name string) {
		t.Helper()
		var b bytes.Buffer
		testcheck.NoError(t, w.fsm.WriteState(&b))
		earlier = append(earlier, b.Bytes())

		for i, from := range earlier {
			replica := raftfsm.New(w.view().Fleet().ID)
			for _, snapshot := range [][]byte{from, b.Bytes()} {
				if err := replica.Restore(io.NopCloser(bytes.NewReader(snapshot))); err != nil {
					t.Fatalf("%s, from state %d: %v", name, i, err)
				}
			}
			if replica.Hash() != w.fsm.Hash() {
				t.Fatalf("%s, from state %d: the states differ", name, i)
			}
		}
		w.wait(5 * time.Minute)
	}

	w.role("ops", fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.SendCommand, policy.AddTags, policy.ChangeAccessLabels}}},
		Approvers: &fleet.Approvers{From: []string{"eve"}, Required: 1},
	})
	w.role("job", fleet.AccessRole{Rules: []fleet.AccessRule{
		{Operations: []string{policy.AddTags}, Labels: map[string]string{"job": "backup"}, Voters: true},
	}})
	w.operator("bob", "ops")
	w.operator("eve", policy.Admin)
	w.operator("sam", "job")
	w.lease("eve", "login", policy.Admin)
	restores("before")

	public := key("jit").Public()
	w.signal("bob", entry.SignalV1{
		Action: fleet.SignalStart, Type: fleet.AccessType, Role: "ops", Comment: "why",
		Content: string(w.json(fleet.AccessRequest{Name: "jit", PublicKey: public[:], Seconds: 3600})),
	})
	w.approve("login")
	restores("an approved lease")

	w.define("ada", fleet.RunbookType, "child", book(shell("one", "v", "true")))
	w.runbook("jit", "{name: mark, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, "+
		"ResourceType: ManagedInstance, ResourceId: v, Tags: [{Key: job, Value: backup}], Temporary: true}}", callChild, approve("eve"))
	w.succeed()
	w.want("Waiting: mark[] Success, call[] Success, ok[] Waiting")
	w.must(&entry.AddTags{Authority: w.signed("sam", policy.AddTags, entry.AddTagsToResourceV1{
		ResourceType: "ManagedInstance", ResourceId: string(nodeID("v")), Tags: []entry.Tag{{Key: "k", Value: "v"}},
	})})
	restores("a request that a temporary label permitted")

	testcheck.NoError(t, w.answer("login", fleet.SignalDeny))
	w.must(&entry.RevokeLease{Authority: w.signed("bob", "RevokeLease", entry.RevokeLeaseV1{Name: "jit", PublicKey: publicKey("jit")})})
	restores("a denial and a revocation")

	w.dismiss("bob")
	w.dismiss("eve")
	w.define("ada", fleet.RoleType, "ops", "")
	w.define("ada", fleet.RunbookType, "r", "")
	w.define("ada", fleet.RunbookType, "child", "")
	restores("removals")

	for range 2 {
		w.wait(entry.KeptFor)
		w.must(&entry.Retire{Stamp: w.stamp()})
		w.define("ada", "Parameter", "/tick", w.now.String(), "Type", "String")
		restores("retirement")
	}
	if executions, leases := len(w.view().Executions()), len(w.view().Leases()); executions+leases > 0 {
		t.Errorf("%d executions and %d leases remain, want none", executions, leases)
	}
}
