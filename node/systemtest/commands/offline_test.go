package commands

import (
	"slices"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/sim"
	"fleet/node/spec/liveness"
)

// sendToAll sends a script to every host, as "fleet run --all" does.
func sendToAll(f *sim.Fleet, api *client.Client, o run.Options) (*run.Command, fleet.CommandID) {
	t := f.T
	t.Helper()
	hosts, err := targets.Resolve(t.Context(), api, targets.Selector{All: true})
	testcheck.NoError(t, err)

	command := run.Document("AWS-RunShellScript", map[string][]string{"commands": {"true"}}, o)
	_, err = command.Bind(t.Context(), api, hosts)
	testcheck.NoError(t, err)
	sent, err := command.Send(t.Context(), api)
	testcheck.NoError(t, err)
	return command, fleet.CommandID(sent.CommandId)
}

// A host that has long been offline ends at once, and never runs the command. One that has only just gone
// gets its wait, and so does any host if the operator asks for that.
func TestLongOfflineHost(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 3, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		const voter, dead, rebooting = "n1", "n3", "n4"
		api := f.Client()
		defer api.Close()

		f.Crash(dead)
		time.Sleep(liveness.RebootGrace)
		f.Crash(rebooting)
		time.Sleep(3 * time.Minute)

		rolling, skipping := sendToAll(f, api, run.Options{Concurrency: "1", MaxErrors: "0"})
		if row := f.Invocation(skipping, dead); !row.State.Final() || !row.Has(fleet.HostOffline) {
			t.Errorf("the dead host is %s (%s), want it skipped at once", row.State, row.Reason)
		}
		if got := rolling.Offline(); len(got) != 1 || got[f.ID(dead)] < 13*time.Minute {
			t.Errorf("skipped %v, want only the dead host, offline for 13 minutes", got)
		}
		_, waiting := sendToAll(f, api, run.Options{DeliverWithin: time.Hour})

		// Both hosts return before the delivery deadline.
		f.Start(dead)
		f.Start(rebooting)
		if counts := f.CheckInvariants(waiting); counts[fleet.Success] != 4 {
			t.Errorf("the command that waits ended as %v, want success on all hosts", counts)
		}
		if counts := f.CheckInvariants(skipping); counts[fleet.Success] != 3 || f.TimesRun(skipping, dead) != 0 {
			t.Errorf("the rolling command ended as %v, and ran %d times on the dead host; want success on the others only",
				counts, f.TimesRun(skipping, dead))
		}

		// The command has failed, and a rerun selects the host, although it is still reported as offline.
		detail, err := run.Describe(t.Context(), api, skipping)
		testcheck.NoError(t, err)
		if detail.Command.Status == "Success" {
			t.Error("a command that skipped a host has the status Success")
		}
		again, _, err := run.Again(t.Context(), api, detail.Command, detail.CommandInvocations, run.Rerun{Failed: true})
		testcheck.NoError(t, err)
		sent, err := again.Send(t.Context(), api)
		testcheck.NoError(t, err)
		_, states := f.AwaitCommand(fleet.CommandID(sent.CommandId))
		if !slices.Equal(targets.Names(again.Nodes), []string{dead}) || states[dead] != fleet.Success {
			t.Errorf("the rerun ended as %v, want success on %s only", states, dead)
		}

		// A voter that restarts forgets the last heartbeat, but not that the host is offline.
		f.Crash(dead)
		time.Sleep(2 * liveness.RebootGrace)
		f.Crash(voter)
		f.Start(voter)
		f.AwaitReady(voter)
		if afterRestart, _ := sendToAll(f, api, run.Options{}); afterRestart.Offline()[f.ID(dead)] == 0 {
			t.Error("after a restart of the voter, the command waits for the dead host")
		}
	})
}
