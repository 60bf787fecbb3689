package api

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// archive moves the invocations of command i from the state to the fake StateWriter.
func (f *fixture) archive(i int) fleet.Digest {
	id := fleet.CommandID(uuid(i))
	rows := f.store.Invocations(id)
	digest := fleet.Sum([]byte(id))
	f.write(func(txn *state.Txn) {
		c := *txn.Command(id)
		txn.DeleteRows(&c)
		c.History = &fleet.History{Digest: digest, Size: 1}
		txn.PutCommand(&c)
	})
	f.stateWriter.set(func(c *fakeStateWriter) { c.histories[digest] = rows })
	return digest
}

// A finished command reads the same before and after archiving. A lost archive is reported explicitly.
func TestArchivedCommands(t *testing.T) {
	testcheck.Long(t)
	f := newFixture(t)
	f.fill(70)
	states := slices.Repeat([]fleet.InvocationState{fleet.Success}, 70)
	states[4] = fleet.Failed
	f.send(1, states...)
	f.send(2, fleet.Success, fleet.Failed)
	f.send(3, fleet.Success, fleet.Success)
	f.setOutput(1, "Linux\n", "warning\n")
	c := f.client()
	type answers struct {
		Commands    ssm.ListCommandsResult
		Invocations []ssm.CommandInvocation
		Failed      []ssm.CommandInvocation
		Of          ssm.ListCommandInvocationsResult
		One         ssm.GetCommandInvocationResult
		Events      []fleet.WatchEvent
	}
	all := func() (a answers) {
		a.Commands = ask[ssm.ListCommandsResult](t, c, "ListCommands", ssm.ListCommandsRequest{InstanceId: string(nodeID(2))})
		a.Invocations = allInvocations(t, c, ssm.ListCommandInvocationsRequest{Details: true, MaxResults: 30})
		a.Failed = allInvocations(t, c, ssm.ListCommandInvocationsRequest{Filters: []ssm.CommandFilter{{Key: "Status", Value: "Failed"}}})
		a.Of = ask[ssm.ListCommandInvocationsResult](t, c, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: uuid(2), InstanceId: string(nodeID(2))})
		a.One = ask[ssm.GetCommandInvocationResult](t, c, "GetCommandInvocation", ssm.GetCommandInvocationRequest{CommandId: uuid(1), InstanceId: string(nodeID(1))})
		if err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: fleet.CommandID(uuid(1)), Output: true}, func(e fleet.WatchEvent) error {
			a.Events = append(a.Events, e)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		return a
	}
	before := all()
	if len(before.Invocations) != 74 || len(before.Failed) != 2 || len(before.Events) != 71 {
		t.Fatalf("%d invocations, %d failed, %d events", len(before.Invocations), len(before.Failed), len(before.Events))
	}
	f.archive(1)
	lost := f.archive(2)
	f.archive(3)
	if after := all(); !reflect.DeepEqual(after, before) {
		t.Errorf("after the seal: %+v\nbefore: %+v", after, before)
	}

	f.stateWriter.set(func(c *fakeStateWriter) { delete(c.histories, lost) })
	for operation, req := range map[string]any{
		"ListCommandInvocations": ssm.ListCommandInvocationsRequest{CommandId: uuid(2)},
		"GetCommandInvocation":   ssm.GetCommandInvocationRequest{CommandId: uuid(2), InstanceId: string(nodeID(1))},
	} {
		if err := c.Call(t.Context(), operation, req, nil); fleet.KindOf(err) != fleet.Unavailable || !strings.Contains(err.Error(), uuid(2)) {
			t.Errorf("%s of a lost history: %v", operation, err)
		}
	}
	err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: fleet.CommandID(uuid(2))}, func(fleet.WatchEvent) error { return nil })
	if fleet.KindOf(err) != fleet.Unavailable {
		t.Errorf("watching it: %v", err)
	}
	rest := ask[ssm.ListCommandInvocationsResult](t, c, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{MaxResults: 5})
	if got := rest.CommandInvocations; len(got) != 5 || got[2].Status != "" || !strings.Contains(got[2].TraceOutput, uuid(2)) || got[4].Status != "Success" {
		t.Errorf("a list of all commands, one of which is lost: %+v", got)
	}
}
