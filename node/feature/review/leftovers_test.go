package review

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// previewRemoval removes an operator, and returns what the preview lists.
func (w *world) previewRemoval(name string) []fleet.Consequence {
	before := w.fsm.Store().Snapshot()
	w.must(&entry.DeleteOperator{Authority: w.signed("ada", "DeleteOperator", entry.DeleteOperatorV1{Name: name})})
	return ListLeftovers(before.View, w.view(), fleet.OperatorName(name), w.stamp())
}

// putEndedCommand stores a command of who that has ended on a host.
func (w *world) putEndedCommand(who, host string, c fleet.Command) {
	var err error
	c.Parameters, err = wire.Marshal(map[string][]string{})
	testcheck.NoError(w.t, err)
	c.ID = fleet.CommandID(host + c.DocumentName)
	c.Operator = fleet.OperatorName(who)
	c.Targets = []fleet.NodeID{nodeID(host)}
	c.Created, c.Ended = w.stamp(), w.stamp()
	proof := w.signed(who, policy.SendCommand, nil).Proof

	txn := w.fsm.Store().Write()
	txn.PutCommand(&c)
	txn.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: string(c.ID), Stamp: c.Created, Proof: proof})
	txn.Commit()
}

func (w *world) defineRole(name string, role fleet.AccessRole) {
	w.define(fleet.RoleType, name, w.json(role))
}

// wantConsequences checks that each consequence has its effect, its name and a part of its message.
func wantConsequences(t *testing.T, got, want []fleet.Consequence) {
	t.Helper()
	matches := func(got, want fleet.Consequence) bool {
		return got.Effect == want.Effect && got.Name == want.Name && strings.Contains(got.Message, want.Message)
	}
	if !slices.EqualFunc(got, want, matches) {
		t.Errorf("the preview has\n%+v\nwant\n%+v", got, want)
	}
}

// Kim has used her personal account, a shared account and commands. Hosts kill only the processes
// of the first, so the preview of her removal must list the others as remaining.
func TestPreviewSaysWhichProcessesRemain(t *testing.T) {
	w := newWorld(t)
	rule := fleet.AccessRule{Operations: []string{policy.StartSession}, Accounts: []string{fleet.Personal}, Groups: []string{"sudo"}}
	w.defineRole("shell", fleet.AccessRole{Rules: []fleet.AccessRule{rule}})
	w.putOperator(entry.PutOperatorV1{Name: "kim", PublicKey: publicKey("kim"), Roles: []string{"shell"}})

	personal := func(groups ...string) fleet.Command {
		grant := &fleet.AccountGrant{Account: fleet.PersonalAccount{Name: "kim"}, Groups: groups}
		return fleet.Command{DocumentName: entry.SessionDocument, RunAs: fleet.Personal, Personal: grant}
	}
	w.putEndedCommand("kim", "web", personal())
	w.putEndedCommand("kim", "db", personal("sudo"))
	w.putEndedCommand("kim", "bare", fleet.Command{DocumentName: entry.SessionDocument, RunAs: "deploy"})
	w.putEndedCommand("kim", "web", fleet.Command{DocumentName: "Fleet-RunShellScript", RunAs: "www-data"})
	w.putEndedCommand("kim", "voter", fleet.Command{DocumentName: document.Copy}) // it cannot start a job

	got := w.previewRemoval("kim")

	wantConsequences(t, got, []fleet.Consequence{
		{Effect: fleet.EffectEnds, Name: "db,web", Message: "personal account kim"},
		{Effect: fleet.EffectRemains, Name: "db", Message: "outside their account"},
		{Effect: fleet.EffectRemains, Name: "bare", Message: "as deploy"},
		{Effect: fleet.EffectRemains, Name: "web", Message: "as www-data"},
	})
}

// Access that an approver has granted outlasts their removal, so the preview must name it.
func TestPreviewNamesApprovedLeases(t *testing.T) {
	w := newWorld(t)
	w.putOperator(entry.PutOperatorV1{Name: "approver", PublicKey: publicKey("approver"), May: []string{policy.Read}})
	w.defineRole("dba", fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.StartSession}}},
		Approvers: &fleet.Approvers{From: []string{"approver"}, Required: 1},
	})
	w.putOperator(entry.PutOperatorV1{Name: "kim", PublicKey: publicKey("kim"), Roles: []string{"dba"}})
	if !w.askFor("kim", "dba", "kim-dba") {
		t.Fatal("the request was not granted")
	}

	got := w.previewRemoval("approver")

	if !w.accepts("kim-dba", attempt{host: "db", account: "root", what: "shell"}) {
		t.Error("the approved lease stopped working")
	}
	wantConsequences(t, got, []fleet.Consequence{{Effect: fleet.EffectRemains, Name: "kim-dba", Message: "which approver approved"}})
}
