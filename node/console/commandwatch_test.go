package console

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/run"
)

func TestCommandSnapshotIsBounded(t *testing.T) {
	testcheck.Long(t)
	const hosts = 10000
	w := &commandWatcher{answers: run.NewAnswers(""), live: new(run.Live)}
	for n := range hosts {
		name := fmt.Sprintf("h%dx%d", n, n) // names that a node set cannot compress into a range
		text := name + strings.Repeat(".", commandGroupOutput)
		i := &fleet.InvocationEvent{
			InstanceId: fleet.NodeID(name), Name: name, Status: "Success", StatusDetails: "Success", Final: true,
			Stdout: fleet.OutputText{Text: text, Total: uint64(len(text))},
		}
		if n%100 == 0 {
			i.Status, i.StatusDetails, i.Reason = "Failed", "Failed", name
		}
		w.add(fleet.WatchEvent{Invocation: i})
	}
	w.add(fleet.WatchEvent{Command: &fleet.CommandEvent{Status: "InProgress", TargetCount: hosts + 5}})
	s, _ := w.snapshot(0)
	if b, _ := json.Marshal(s); len(b) > 128<<10 {
		t.Errorf("the snapshot has %d bytes", len(b))
	}
	if s.Paging.Total != hosts || s.FailureCount != 100 || s.Groups[0].State != "Failed" || !s.Groups[0].Stdout.Cut {
		t.Errorf("got %d groups and %d failures; the first group is %s", s.Paging.Total, s.FailureCount, s.Groups[0].State)
	}
	var states []string
	for _, state := range s.States {
		states = append(states, fmt.Sprint(state.Count, " ", state.State))
	}
	if got := strings.Join(states, ", "); got != "9900 Success, 100 Failed, 5 Pending" {
		t.Errorf("got the states %s", got)
	}
	if _, again := w.snapshot(0); again {
		t.Error("got a second snapshot without a change")
	}
}
