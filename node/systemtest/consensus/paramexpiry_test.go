package node

import (
	"encoding/json"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// A parameter expires in an hour. A compromised leader moves fleet time past that, but neither its own
// entry nor its request for a second signature deletes the parameter. At the real time, the voters do.
func TestParameterExpiresByTheVotersClocks(t *testing.T) {
	t.Parallel()
	withWindows(t, 3, 0, simulationOptions{}, func(f *windowFleet) {
		const name = "/token"
		due := f.now().Add(time.Hour)
		policies, err := json.Marshal(parampolicy.List{{
			Status: parampolicy.Pending, Type: parampolicy.Expiration, Text: `{"Attributes":{"Timestamp":"` + ssm.ISO(due.UnixNano()) + `"}}`,
		}})
		testcheck.NoError(f.t, err)
		f.define(definition.Parameter, client.Change{
			DefineItem: fleet.DefineItem{Name: name, Annotations: map[string]string{fleet.PoliciesAnnotation: string(policies)}},
			Content:    []byte("value"),
		})

		leader := f.nodes[f.awaitLeader("")]
		exists := func() bool { return leader.StateMachine().Store().Newest(definition.Parameter, name) != nil }
		ahead := due.Add(time.Minute).UnixNano()

		testcheck.NoError(f.t, leader.ProposeHere(f.t.Context(), &entry.ExpireParameter{Stamp: ahead, Name: name}))
		testcheck.NoError(f.t, leader.ProposeHere(f.t.Context(), &entry.Retire{Stamp: ahead}))
		time.Sleep(time.Second) // the followers apply it
		member := leader.raftMember()
		for _, voter := range member.OtherVoters() {
			_, err := rpc.MethodExpiry.Call(f.t.Context(), member.RPC, rpc.QuorumHost(voter), &rpc.ExpiryRequest{Name: name, Stamp: ahead})
			testcheck.Error(f.t, err, fleet.Conflict, "has not expired by its clock")
		}
		if !exists() {
			f.t.Fatal("the parameter was deleted an hour early")
		}

		f.jumpTo(due)
		f.wait(time.Minute, "the voters delete the parameter", func() bool { return !exists() })
	})
}
