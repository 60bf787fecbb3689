package downtime

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// timedLeader is a leader that can run Gate.Lead.
type timedLeader struct{ *leader }

func (timedLeader) Now() time.Time   { return time.Now() }
func (timedLeader) Stamp() time.Time { return time.Now() }

// A window's task runs while the host b is off. If the task scans for patches, the leader records
// that b's last scan is out of date.
func TestHostThatMissesAScanIsRecorded(t *testing.T) {
	for task, want := range map[string]string{
		`"Patch":"Scan"`: "[b]",
		`"Document":"AWS-RunPatchBaseline","Parameters":{"Operation":["Scan"]}`: "[b]",
		`"Script":"true"`: "[]",
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &leader{store: state.New()}
			storeWindowRun(l.store, task)

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			New(timedLeader{l}).Lead(ctx)

			var missed []fleet.NodeID
			for _, id := range []fleet.NodeID{"a", "b"} {
				if _, run := l.store.PatchUnreached(id); run == "run" {
					missed = append(missed, id)
				}
			}
			if got := fmt.Sprint(missed); got != want {
				t.Errorf("task %s: recorded %s, want %s", task, got, want)
			}
		})
	}
}

// storeWindowRun stores a window with one task, and a run that has succeeded on a but not reached b.
func storeWindowRun(store *state.Store, task string) {
	tx := store.Write()
	defer tx.Commit()
	now := time.Now().UnixNano()

	content := fmt.Appendf(nil, `{"Duration":"1h","Targets":[{"All":true}],"Tasks":[{"Name":"task",%s}]}`, task)
	tx.PutDefinedContent(content)
	versions := []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content)}}
	tx.PutDefinition(&fleet.Definition{Type: fleet.WindowType, Name: "night", Versions: versions})

	tx.PutNode(&fleet.Node{ID: "a", Name: "a"})
	tx.PutNode(&fleet.Node{ID: "b", Name: "b"})
	tx.PutCommand(&fleet.Command{ID: "command", Execution: "run", Targets: []fleet.NodeID{"a", "b"}, Created: now, Ended: now})
	tx.PutShard(&state.Shard{Command: "command", Rows: []fleet.Invocation{{State: fleet.Success}, {Index: 1, State: fleet.Undeliverable}}})
	tx.PutExecution(&state.Execution{Key: "run", Stamp: now, Execution: fleet.Execution{
		ID: "run", Sequence: 2, Type: fleet.WindowType, Name: "night", Version: 1, Source: 1,
		Due: now, Started: now, Ended: now, Status: fleet.ExecutionIncomplete,
		Steps: []fleet.ExecutionStep{{Task: "task", Command: "command"}},
	}})
}
