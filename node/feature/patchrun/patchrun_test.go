package patchrun

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// installation returns a finished installation of the operator ada.
func installation(id fleet.CommandID, created int64, comment string, firstSeen ...string) *fleet.Command {
	return &fleet.Command{
		ID: id, Operator: "ada", Created: created, Ended: created + 1, Comment: comment, DocumentName: definition.PatchDocument,
		Parameters: wire.MustMarshal(wire.StringMap{"Operation": {fleet.PatchInstall}, "FirstSeen": firstSeen}),
	}
}

// newTeams returns a fleet with the hosts web1, web2, db1 and db2, in which ada has signed c.
// Her role "web" covers the first two.
func newTeams(t *testing.T, c *fleet.Command) *state.Txn {
	txn := state.New().Write()
	t.Cleanup(txn.Abort)
	for id, team := range map[fleet.NodeID]string{"web1": "web", "web2": "web", "db1": "db", "db2": "db"} {
		txn.PutNode(&fleet.Node{ID: id, Name: string(id), Labels: map[string]string{"team": team}})
	}

	key, err := identity.GenerateKey()
	testcheck.NoError(t, err)
	rule := fleet.AccessRule{Operations: []string{policy.SendCommand}, Labels: map[string]string{"team": "web"}}
	txn.AddRoleVersion("web", state.RoleVersion{Rules: []fleet.AccessRule{rule}})
	txn.PutOperator(&fleet.Operator{Name: "ada", Keys: []fleet.PublicKey{key.Public()}, Roles: []string{"web"}})

	proof := identity.Proof{Fleet: fleet.ID(strings.Repeat("0", 32)), Operator: "ada", Operation: policy.SendCommand, NotAfter: 1}
	txn.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: string(c.ID), Proof: identity.SignProof(key, proof)})
	txn.PutCommand(c)
	return txn
}

func TestRunCoversOnlyTheSendersHosts(t *testing.T) {
	txn := newTeams(t, installation("first", 10, "", "later-hosts web1 db1 web1 unknown", "offline-hosts web2 db2"))
	check := func(when string) {
		var got []string
		noRows := func(*fleet.Command) ([]fleet.Invocation, error) { return nil, nil }
		for _, h := range Since(txn.View, 0)[0].Hosts(txn.View, noRows) {
			got = append(got, string(h.InstanceId)+" "+h.Outcome)
		}
		if want := []string{"web1 NotStarted", "web2 Offline"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	check("at first")

	txn.RevokeOperator(&state.FormerOperator{Operator: *txn.Operator("ada"), Ended: 20})
	check("after the sender's removal")
}

func TestWhichCommandContinuesARun(t *testing.T) {
	for name, c := range map[string]struct {
		change func(first, second *fleet.Command)
		want   fleet.CommandID
	}{
		"the next installation":            {func(_, _ *fleet.Command) {}, "first"},
		"another operator":                 {func(first, _ *fleet.Command) { first.Operator = "bob" }, "second"},
		"a link to an execution":           {func(first, _ *fleet.Command) { first.Execution = "window" }, "second"},
		"a link to a script":               {func(first, _ *fleet.Command) { first.DocumentName = "AWS-RunShellScript" }, "second"},
		"a link from a package":            {func(_, second *fleet.Command) { second.DocumentName = "Fleet-Package" }, "second"},
		"a link to a later command":        {func(first, _ *fleet.Command) { first.Created = 30 }, "second"},
		"a comment that names a typed run": {func(first, _ *fleet.Command) { first.PatchRun = &fleet.PatchRunPart{} }, "second"},
		"a typed rerun":                    {func(_, second *fleet.Command) { second.PatchRun = &fleet.PatchRunPart{} }, "second"},
		"a link to a link":                 {func(first, _ *fleet.Command) { first.Comment = "patch (run older)" }, "second"},
	} {
		first, second := installation("first", 10, ""), installation("second", 20, "patch (run first)")
		c.change(first, second)
		if got := FirstCommand(newTeams(t, first).View, second).ID; got != c.want {
			t.Errorf("%s: got run %s, want %s", name, got, c.want)
		}
	}
}
