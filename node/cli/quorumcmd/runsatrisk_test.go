package quorumcmd

import (
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/voters"
	"fleet/node/protocol/voterplan"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

// A runbook is running while the only voter, which is below level 8, is about to be replaced. The
// command names that run.
func TestWarnOfRunsAtRisk(t *testing.T) {
	sim.Run(t, 1, 0, sim.Options{Levels: map[string]uint32{"n1": entry.Level8 - 1}}, func(f *sim.Fleet) {
		const book = "schemaVersion: \"0.3\"\nmainSteps: [{name: nap, action: aws:sleep, inputs: {Duration: PT1H}}]"
		f.Define(fleet.RunbookType, client.Change{DefineItem: fleet.DefineItem{Name: "book"}, Content: []byte(book)})
		var run fleet.SignalExecutionResult
		f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.RunbookType, Name: "book", Version: 1, Content: "{}"}, &run)
		time.Sleep(5 * time.Second)
		api := f.Client()
		defer api.Close()

		var out strings.Builder
		change := &voters.Change{API: api, Trust: f.Trust(api)}
		warnOfRunsAtRisk(f.T.Context(), &cmdenv.Env{Err: &out}, change, &voterplan.Plan{Removed: []fleet.NodeID{f.ID("n1")}})

		if want := "can end run " + run.ExecutionId[:8] + " of runbook book as failed"; !strings.Contains(out.String(), want) {
			f.T.Errorf("got %q, want %q", &out, want)
		}
	})
}
