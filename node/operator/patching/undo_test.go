package patching

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

func TestUndoInheritsInAnyOrder(t *testing.T) {
	drained := &ssm.Command{DocumentName: patchspec.Document, Parameters: map[string][]string{"Before": {"drain"}}}
	plain := &ssm.Command{DocumentName: patchspec.Document}
	custom := &ssm.Command{DocumentName: "Custom"}

	for _, tt := range []struct {
		name     string
		tasks    []*ssm.Command
		conflict bool
	}{
		{"custom document first", []*ssm.Command{custom, drained}, false},
		{"custom document last", []*ssm.Command{drained, custom}, false},
		{"hook first", []*ssm.Command{drained, plain}, true},
		{"hook last", []*ssm.Command{plain, drained}, true},
	} {
		u := &Undo{Changed: &Set{}, Inherited: map[string][]string{}}
		err := u.inheritFrom(tt.tasks)
		if (err != nil) != tt.conflict {
			t.Errorf("%s: got error %v", tt.name, err)
		}
		if err == nil && !slices.Equal(u.Inherited["Before"], []string{"drain"}) {
			t.Errorf("%s: inherited %v", tt.name, u.Inherited)
		}
	}
}

func TestUndoCountsFailedHosts(t *testing.T) {
	u := &Undo{Changed: &Set{Hosts: map[fleet.NodeID]*Host{"broken": {}, "running": {}}}}
	u.Run.Hosts = []fleet.PatchRunHost{
		{InstanceId: "broken", Outcome: fleet.PatchFailed},
		{InstanceId: "running", Outcome: fleet.PatchRunning},
		{InstanceId: "unchanged", Outcome: fleet.PatchFailed},
	}
	if got := u.AlreadyFailed(); got != 1 {
		t.Errorf("got %d hosts, want 1", got)
	}
}
