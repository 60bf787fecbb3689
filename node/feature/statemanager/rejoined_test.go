package statemanager

import (
	"strings"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/recording"
	"fleet/raftfsm/state"
)

func TestRejoinOutsideRecordingPolicyWarns(t *testing.T) {
	auditor, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)
	policy, err := recording.Encode(fleet.RecordingPolicy{Labels: []fleet.LabelFilter{{Key: "pci"}}, Auditors: []string{auditor.Recipient().String()}})
	testcheck.NoError(t, err)

	old := fleet.Node{ID: "old", Key: fleet.PublicKey{1}, Name: "db1", Address: "192.0.2.1:7", Labels: map[string]string{"pci": "yes"}, Enrolled: 1}
	removed := &fleet.Removal{Node: old, At: 2}

	for name, c := range map[string]struct {
		removal *fleet.Removal
		online  bool
		joined  fleet.Node
		warns   bool
	}{
		"the same name":    {removal: removed, joined: fleet.Node{Name: "DB1"}, warns: true},
		"the same address": {removal: removed, joined: fleet.Node{Name: "other", Address: old.Address}, warns: true},
		"never removed":    {joined: fleet.Node{Name: "db1"}, warns: true},

		"still covered":   {removal: removed, joined: fleet.Node{Name: "db1", Labels: old.Labels}},
		"another machine": {removal: removed, joined: fleet.Node{Name: "other"}},
		"both online":     {online: true, joined: fleet.Node{Name: "db1"}},
		"much later":      {removal: removed, joined: fleet.Node{Name: "db1", Enrolled: rejoinPeriod}},
		"a replacement":   {removal: &fleet.Removal{Node: old, At: 2, ReplacedBy: "new"}, joined: fleet.Node{Name: "db1"}},
	} {
		store := state.New()
		txn := store.Write()
		txn.PutDefinedContent(policy)
		txn.PutDefineRequest(&state.DefineRequest{Index: 1})
		txn.PutDefinition(&fleet.Definition{
			Type: fleet.RecordingPolicyType, Name: "pci", Versions: []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(policy)}},
		})

		if c.removal != nil {
			txn.PutRemoval(c.removal)
		} else {
			txn.PutNode(&old)
		}
		c.joined.ID = "new"
		c.joined.Enrolled += removed.At
		txn.PutNode(&c.joined)
		txn.Commit()

		got := rejoinWarnings(store.View, func(fleet.NodeID) bool { return c.online })
		if warns := len(got) > 0; warns != c.warns || (warns && !strings.Contains(got[0].Message, c.joined.Name)) {
			t.Errorf("%s: got %v, want a warning = %t", name, got, c.warns)
		}
	}
}
