package consensus

import (
	"encoding/json"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// A parameter expires in an hour. A compromised leader moves fleet time past that, but neither its own
// entry nor its request for a second signature deletes the parameter. At the real time, the voters do.
func TestParameterExpiresByTheVotersClocks(t *testing.T) {
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		const name = "/token"
		due := f.Now().Add(time.Hour)
		policies, err := json.Marshal(parampolicy.List{{
			Status: parampolicy.Pending,
			Type:   parampolicy.Expiration,
			Text:   `{"Attributes":{"Timestamp":"` + ssm.ISO(due.UnixNano()) + `"}}`,
		}})
		testcheck.NoError(f.T, err)
		f.Define(definition.Parameter, client.Change{
			DefineItem: fleet.DefineItem{Name: name, Annotations: map[string]string{fleet.PoliciesAnnotation: string(policies)}},
			Content:    []byte("value"),
		})

		leader := f.Nodes[f.AwaitLeader()]
		exists := func() bool { return leader.StateMachine().Store().Newest(definition.Parameter, name) != nil }
		ahead := due.Add(time.Minute).UnixNano()

		testcheck.NoError(f.T, leader.TryPropose(f.T.Context(), &entry.ExpireParameter{Stamp: ahead, Name: name}))
		testcheck.NoError(f.T, leader.TryPropose(f.T.Context(), &entry.Retire{Stamp: ahead}))
		time.Sleep(time.Second) // the followers apply it
		member := leader.RaftMember()
		for _, voter := range member.OtherVoters() {
			_, err := rpc.MethodExpiry.Call(f.T.Context(), member.RPC, rpc.QuorumHost(voter), &rpc.ExpiryRequest{Name: name, Stamp: ahead})
			testcheck.Error(f.T, err, fleet.Conflict, "has not expired by its clock")
		}
		if !exists() {
			f.T.Fatal("the parameter was deleted an hour early, want it kept until the voters' clocks reach its expiry")
		}

		f.JumpTo(due)
		f.Await(time.Minute, "the voters delete the parameter", func() bool { return !exists() })
	})
}
