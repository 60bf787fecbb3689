package statewriter

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The operator pat may define associations named web-*, for hosts with role=web. An association is
// rejected when it is stored if it exceeds that role or a limit.
func TestAssociationIsCheckedAtPut(t *testing.T) {
	// put checks an association after edit, in a state that fill has changed.
	put := func(item entry.DefineItemV1, edit func(*fleet.Association), fill func(*state.Txn)) error {
		mayDefine := fleet.AccessRule{Operations: []string{policy.DefineAssociation}, Prefixes: []string{"web-"}}
		c, proof := withRule(mayDefine, func(txn *state.Txn) {
			txn.AddRoleVersion("web", state.RoleVersion{Index: 1, Rules: []fleet.AccessRule{
				mayDefine,
				{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": "web"}},
			}})
			txn.PutTrust(&identity.Trust{})
			txn.PutNode(&fleet.Node{ID: "mi-00000000000000001", Name: "web1", Key: fleet.PublicKey{1}, Labels: map[string]string{"role": "web"}})
			txn.PutNode(&fleet.Node{ID: "mi-00000000000000002", Name: "db1", Key: fleet.PublicKey{2}})
			fill(txn)
		})
		c.cfg.Now, c.cfg.Wall = time.Now, time.Now

		a := fleet.Association{Script: "true", Schedule: association.DefaultSchedule, Targets: []fleet.WindowTarget{{All: true}}}
		edit(&a)
		content, err := json.Marshal(a)
		testcheck.NoError(t, err)
		item.SHA256 = fleet.Sum(content).String()
		return c.checkAssociation(&item, content, proof)
	}
	item, asIs, empty := entry.DefineItemV1{Name: "web-0"}, func(*fleet.Association) {}, func(*state.Txn) {}
	testcheck.NoError(t, put(item, asIs, empty))

	// The name is checked first, so that the error does not reveal whether the document exists.
	unknownDocument := func(a *fleet.Association) { a.Script, a.Document = "", "absent" }
	testcheck.Error(t, put(entry.DefineItemV1{Name: "db"}, unknownDocument, empty), fleet.Denied, policy.DefineAssociation)

	db := fleet.WindowTarget{InstanceIds: []fleet.NodeID{"mi-00000000000000002"}}
	testcheck.Error(t, put(item, func(a *fleet.Association) { a.Targets[0] = db }, empty), fleet.Denied, "Targets")
	testcheck.Error(t, put(item, func(a *fleet.Association) { a.CanaryHosts = &db }, empty), fleet.NotFound, "CanaryHosts")
	testcheck.Error(t, put(item, func(a *fleet.Association) { a.Schedule = "daily" }, empty), fleet.Invalid, "Schedule")

	// The fleet has as many associations as it can, and version 1 of web-0 is active.
	full := func(txn *state.Txn) {
		for i := range association.Max {
			putDefinition(txn, fleet.AssociationType, fmt.Sprint("web-", i), []byte("{}"))
		}
		txn.PutExecution(&state.Execution{Key: "e", Execution: fleet.Execution{
			ID: "e", Type: fleet.AssociationType, Name: "web-0", Version: 1, Source: 1,
			Status: fleet.ExecutionSuccess, Revision: "r", Activated: true,
		}})
	}
	txn := state.New().Write()
	defer txn.Abort()
	full(txn)
	associations := definition.Of(fleet.AssociationType)
	testcheck.Error(t, checkCount(txn.View, associations, []entry.DefineItemV1{{Name: "web-new"}}), fleet.TooLarge, "500 associations")
	testcheck.NoError(t, checkCount(txn.View, associations, []entry.DefineItemV1{{Name: "web-0"}}))

	// A new version must not push the active one out of the history.
	testcheck.NoError(t, put(entry.DefineItemV1{Name: "web-0", Expect: entry.KeptVersions - 1}, asIs, full))
	testcheck.Error(t, put(entry.DefineItemV1{Name: "web-0", Expect: entry.KeptVersions}, asIs, full), fleet.TooLarge, "still active on hosts")
}

// An administrator stores pat's association again, unchanged. That must not silently extend it to the
// hosts that pat's role kept it from. An edit, or targets within that role, are accepted.
func TestNewOwnerAddsNoHosts(t *testing.T) {
	handOver := func(target fleet.WindowTarget, edited bool) error {
		a := &fleet.Association{Script: "true", Schedule: association.DefaultSchedule, Targets: []fleet.WindowTarget{target}}
		content, err := json.Marshal(a)
		testcheck.NoError(t, err)

		webOnly := fleet.AccessRule{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": "web"}}
		c, _ := withRule(webOnly, func(txn *state.Txn) {
			txn.PutTrust(&identity.Trust{})
			txn.PutNode(&fleet.Node{ID: "mi-00000000000000001", Key: fleet.PublicKey{1}, Labels: map[string]string{"role": "web"}})
			txn.PutNode(&fleet.Node{ID: "mi-00000000000000002", Key: fleet.PublicKey{2}})
			txn.PutDefinedContent(content)
			txn.PutDefineRequest(&state.DefineRequest{Index: 1})
			txn.PutDefinition(&fleet.Definition{
				Type: fleet.AssociationType, Name: "s",
				Versions: []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content), Operator: "pat"}},
			})
		})

		if edited {
			content = append(content, ' ')
		}
		admin := &fleet.Operator{Name: "robot", May: []string{policy.All}}
		return checkHandover(c.cfg.FSM.Store().View, &entry.DefineItemV1{Name: "s", SHA256: fleet.Sum(content).String()}, a, admin)
	}

	testcheck.Error(t, handOver(fleet.WindowTarget{All: true}, false), fleet.Invalid, "outside the roles of pat (1 more)")
	testcheck.NoError(t, handOver(fleet.WindowTarget{All: true}, true))
	testcheck.NoError(t, handOver(fleet.WindowTarget{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}, false))
}
