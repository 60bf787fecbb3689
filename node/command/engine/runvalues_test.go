package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// A step that refers to an output that does not exist fails. It gets neither an old value nor an empty
// one.
func TestMissingOutputsHaveNoValue(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"an approval of an earlier iteration": func(w *world) {
			w.operator("eve")
			w.runbook("ada", "{name: each, action: 'aws:loop', inputs: {Iterators: [a, b], Steps: ["+
				"{name: ok, action: 'aws:approve', inputs: {Approvers: [eve]}, timeoutSeconds: 60, onFailure: Continue}, "+
				shell("use", "a", `echo "{{ ok.ApprovalStatus }}"`)+"]}}")

			w.approve("eve")
			w.succeed()
			w.tick(time.Minute)
			w.want("Failed: each[] Failed, ok[] Success, use[a] Success, ok[] TimedOut, use[] Failed", "has no value")
		},
		"masked output": func(w *world) {
			w.runbook("ada", shell("ask", "a", "cat key"), shell("use", "b", `echo "{{ ask.Output }}"`))
			w.codes = []fleet.ReasonCode{fleet.StdoutMasked}
			w.succeed()
			w.want("Failed: ask[a] Failed", "which the host has masked")
		},
		"masked output that no step uses": func(w *world) {
			w.runbook("ada", shell("ask", "a", "cat key"))
			w.codes = []fleet.ReasonCode{fleet.StdoutMasked}
			w.succeed()
			w.want("Success: ask[a] Success", "")
		},
		"output that the leader calls lost": func(w *world) {
			w.runbook("ada", shell("ask", "a", "cat state", "onFailure: Continue"), shell("use", "b", `echo "{{ ask.Output }}"`))
			w.must(w.result(w.command(), "a", "a", fleet.Success))

			e, err := Next(w.view(), Input{
				Execution: w.run, Time: w.now.UnixNano(), Stamp: w.stamp(),
				Output: func(uint32, *fleet.Command, *fleet.Invocation) ([]byte, error) { return nil, ErrOutputLost },
			})
			testcheck.NoError(w.t, err)
			d, err := entry.ParseDerived(e.Record)
			testcheck.NoError(w.t, err)

			if e.Command != nil {
				w.t.Errorf("the run sent %s, want no command", e.Command.Request)
			}
			if d.Execution.Status != fleet.ExecutionFailed {
				w.t.Errorf("the run is %s with the values %v, want Failed", d.Execution.Status, d.Execution.Run.Values)
			}
			if reason := d.Execution.Steps[0].Reason; !fleet.HasReason(fleet.OutputLost, reason) {
				w.t.Errorf("triggers would not recognize the reason %q", reason)
			}
		},
	})
}
