package loopback

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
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
)

// BenchmarkRunbook compares a runbook of 50 steps with 50 commands that one connected client
// sends sequentially. Each runs a real shell on the only non-voter. Completion is read
// directly from the leader's state, so that neither measurement includes the cost of watching
// through the API.
func BenchmarkRunbook(b *testing.B) {
	const steps = 50
	f, err := devfleet.Start(b.Context(), devfleet.Options{
		Dir: filepath.Join(b.TempDir(), "fleet"), Nodes: 4, Quorum: 3, Timing: &node.Timing{}, Logger: slog.New(slog.DiscardHandler),
	})
	testcheck.NoError(b, err)
	b.Cleanup(func() { testcheck.NoError(b, f.Stop(context.Background())) })
	c, err := client.Open(b.Context(), f.Credential(), client.Options{})
	testcheck.NoError(b, err)
	b.Cleanup(c.Close)
	store := sim.Inspect(f.Nodes()[0]).StateMachine().Store()
	host := string(store.NodesByName("node04")[0].ID)
	var plain, chained []string
	for i := range steps {
		plain = append(plain, sim.ShellStep(fmt.Sprint("s", i), host, "echo x"))
		chained = append(chained, sim.ShellStep(fmt.Sprint("s", i), host, fmt.Sprintf(`echo "{{ s%d.Output }}"`, i-1)))
	}
	chained[0] = plain[0]
	_, err = c.Define(b.Context(), fleet.RunbookType, []client.Change{sim.Runbook("plain", plain...), sim.Runbook("chained", chained...)})
	testcheck.NoError(b, err)

	await := func(watch func() <-chan struct{}, done func() bool) {
		for changed := watch(); !done(); changed = watch() {
			<-changed
		}
	}
	took := map[string]time.Duration{}
	for b.Loop() {
		began := time.Now()
		for range steps {
			req := &ssm.SendCommandRequest{DocumentName: "AWS-RunShellScript", InstanceIds: []string{host}, Parameters: map[string][]string{"commands": {"echo x"}}}
			testcheck.NoError(b, commandbuild.BuiltIn(req))
			var sent ssm.SendCommandResult
			testcheck.NoError(b, c.Call(b.Context(), "SendCommand", req, &sent))
			id := fleet.CommandID(sent.Command.CommandId)
			await(store.WatchCommands, func() bool { return store.Command(id) != nil && !store.Command(id).Open() })
			if store.Command(id).Count(fleet.Success) != 1 {
				b.Fatalf("%+v", store.Command(id))
			}
		}
		took["commands"] += time.Since(began)
		for _, name := range []string{"plain", "chained"} {
			began := time.Now()
			id, err := c.SignalExecution(b.Context(), fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.RunbookType, Name: name, Version: 1, Content: "{}"})
			testcheck.NoError(b, err)
			await(store.WatchExecutions, func() bool { return store.Execution(id) != nil && !store.Running(id) })
			if e := store.Execution(id); e.Status != fleet.ExecutionSuccess || len(e.Steps) != steps {
				b.Fatalf("%+v", e.Execution)
			}
			took[name] += time.Since(began)
		}
	}
	b.ReportMetric(took["commands"].Seconds()/float64(b.N), "commands-s")
	b.ReportMetric(took["plain"].Seconds()/took["commands"].Seconds(), "runbook-ratio")
	b.ReportMetric(took["chained"].Seconds()/took["commands"].Seconds(), "with-outputs-ratio")
	b.ReportMetric(0, "ns/op")
}
