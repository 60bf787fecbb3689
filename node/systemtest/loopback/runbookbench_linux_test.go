package loopback

import (
	"fmt"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/commandbuild"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// BenchmarkRunbook compares a runbook of 50 steps with 50 commands that one connected client
// sends sequentially. Each runs a real shell on the only non-voter. Completion is read
// directly from the leader's state, so that neither measurement includes the cost of watching
// through the API.
func BenchmarkRunbook(b *testing.B) {
	const steps = 50
	f := startFleet(b, devfleet.Options{Nodes: 4, Quorum: 3, Timing: &node.Timing{}})
	c := openAdmin(b, f)
	store := sim.Inspect(f.Nodes()[0]).StateMachine().Store()
	host := string(store.NodesByName("node04")[0].ID)

	// In the runbook "chained", each step uses the output of the one before.
	var plain, chained []string
	for i := range steps {
		plain = append(plain, sim.ShellStep(fmt.Sprint("s", i), host, "echo x"))
		chained = append(chained, sim.ShellStep(fmt.Sprint("s", i), host, fmt.Sprintf(`echo "{{ s%d.Output }}"`, i-1)))
	}
	chained[0] = plain[0]
	_, err := c.Define(b.Context(), fleet.RunbookType, []client.Change{sim.Runbook("plain", plain...), sim.Runbook("chained", chained...)})
	testcheck.NoError(b, err)

	took := map[string]time.Duration{}
	for b.Loop() {
		began := time.Now()
		for range steps {
			runEcho(b, c, store, host)
		}
		took["commands"] += time.Since(began)

		for _, name := range []string{"plain", "chained"} {
			began := time.Now()
			runRunbook(b, c, store, name, steps)
			took[name] += time.Since(began)
		}
	}

	b.ReportMetric(took["commands"].Seconds()/float64(b.N), "commands-s")
	b.ReportMetric(took["plain"].Seconds()/took["commands"].Seconds(), "runbook-ratio")
	b.ReportMetric(took["chained"].Seconds()/took["commands"].Seconds(), "with-outputs-ratio")
	b.ReportMetric(0, "ns/op")
}

// runEcho runs one command on a host, and requires that it succeeds.
func runEcho(b *testing.B, c *client.Client, store *state.Store, host string) {
	req := &ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", InstanceIds: []string{host}, Parameters: map[string][]string{"commands": {"echo x"}},
	}
	testcheck.NoError(b, commandbuild.BuiltIn(req))
	var sent ssm.SendCommandResult
	testcheck.NoError(b, c.Call(b.Context(), "SendCommand", req, &sent))

	id := fleet.CommandID(sent.Command.CommandId)
	awaitState(store.WatchCommands, func() bool { return store.Command(id) != nil && !store.Command(id).Open() })
	if got := store.Command(id).Count(fleet.Success); got != 1 {
		b.Fatalf("%d hosts succeeded, want 1: %+v", got, store.Command(id))
	}
}

// runRunbook runs a runbook, and requires that it succeeds with all its steps.
func runRunbook(b *testing.B, c *client.Client, store *state.Store, name string, steps int) {
	id, err := c.SignalExecution(b.Context(), fleet.SignalExecutionRequest{
		Action: fleet.SignalStart, Type: fleet.RunbookType, Name: name, Version: 1, Content: "{}",
	})
	testcheck.NoError(b, err)

	awaitState(store.WatchExecutions, func() bool { return store.Execution(id) != nil && !store.Running(id) })
	if e := store.Execution(id); e.Status != fleet.ExecutionSuccess || len(e.Steps) != steps {
		b.Fatalf("the run is %s with %d steps, want Success with %d: %+v", e.Status, len(e.Steps), steps, e.Execution)
	}
}

// awaitState tests done after each change. It watches first, so that it misses none.
func awaitState(watch func() <-chan struct{}, done func() bool) {
	for changed := watch(); !done(); changed = watch() {
		<-changed
	}
}
