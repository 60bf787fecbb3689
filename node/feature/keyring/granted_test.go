package keyring

import (
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestDormantFollowsOwner(t *testing.T) {
	const signed = 100
	store := state.New()
	txn := store.Write()
	txn.SetFeatures(entry.MaxLevel, 1)
	txn.SetStamp(signed + 10)
	txn.AddRoleVersion("web", state.RoleVersion{Stamp: 2, Rules: []fleet.AccessRule{{Operations: []string{"GetSecrets"}, Paths: []string{"/web"}}}})
	for name, o := range map[fleet.OperatorName]fleet.Operator{"bot": {}, "expired": {Until: signed + 5}, "newer": {Created: signed + 1}} {
		o.Name, o.Roles = name, []string{"web"}
		txn.PutOperator(&o)
	}
	txn.Commit()
	for _, c := range []struct {
		path, signer, owner string
		dormant             bool
	}{
		{"/web/db", "bot", "", false},
		{"/web", "removed", "bot", false},
		{"/db", "bot", "", true},
		{"/web", "bot", "removed", true},
		{"/web", "expired", "", true},
		{"/web", "newer", "", true},
	} {
		d := &fleet.Definition{Name: c.path, Versions: []fleet.DefinitionVersion{
			{N: 1, Stamp: signed, Operator: fleet.OperatorName(c.signer), Attributes: map[string]string{fleet.OwnerAttribute: c.owner}},
		}}
		if IsGrantInactive(store, d) != c.dormant {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}
