package automation

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/rootkeys"
	"fleet/node/protocol/voterplan"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// An administrator changes the voters while a window, a rollout and a runbook are each in their first
// step. All three still run their remaining steps, and succeed.
func TestRunsOutlastAChangeOfVoters(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		voters int
		long   bool
		change func(f *stateFleet, c *client.Client)
	}{
		{name: "one voter becomes three", voters: 1, change: func(f *stateFleet, c *client.Client) {
			f.ChangeQuorum(c, f.PlanGrowth(c, 3))
		}},
		{name: "a dead voter is replaced", voters: 3, change: func(f *stateFleet, c *client.Client) {
			dead := followerThatSigned(f)
			f.Crash(dead)
			f.ChangeQuorum(c, f.PlanReplacement(c, dead, "n4", false))
		}},
		{name: "the leader is replaced", voters: 3, long: true, change: func(f *stateFleet, c *client.Client) {
			f.ChangeQuorum(c, f.PlanReplacement(c, f.Leader(), "n4", false))
		}},
		{name: "the only voter is replaced", voters: 1, long: true, change: func(f *stateFleet, c *client.Client) {
			f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
			f.ChangeQuorum(c, f.PlanReplacement(c, "n1", "n2", false))
		}},
		{name: "both signers are removed", voters: 3, long: true, change: func(f *stateFleet, c *client.Client) {
			f.ChangeQuorum(c, f.PlanRemoval(c, f.Leader(), followerThatSigned(f)))
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.long {
				testcheck.Long(t)
			}
			t.Parallel()
			checkRunsOutlast(t, tc.voters, sim.Options{}, tc.change)
		})
	}
}

// An administrator rotates every key, restarts the leader, or edits the definitions while a window, a
// rollout and a runbook are each in their first step. All three still succeed.
func TestRunsOutlastOtherAdministration(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, administer := range map[string]func(f *stateFleet, c *client.Client){
		"keys and certificates": func(f *stateFleet, c *client.Client) {
			candidates := func(newIssuer bool) (all [][]byte) {
				for _, name := range []string{"n1", "n2", "n3"} {
					all = append(all, f.Candidate(c, name, newIssuer))
				}
				return all
			}
			f.ChangeQuorum(c, f.SignPlan(voterplan.PlanRenewal(f.Trust(c), candidates(false), f.AgentKey)))
			f.ChangeQuorum(c, f.SignPlan(voterplan.PlanRotation(f.Trust(c), candidates(true), f.AgentKey, f.Now())))
			f.Call("RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
			f.Call("RotateSecretKey", fleet.RotateSecretKeyRequest{}, nil)

			former, root := f.RootKey()
			change := &rootkeys.Change{
				API:        c,
				Now:        f.Now,
				Path:       filepath.Join(f.Dir, "next.key"),
				Warn:       func([]fleet.Warning) {},
				Passphrase: func(bool) ([]byte, error) { return nil, nil },
				Confirm:    func(*rootkeys.Impact) error { return nil },
			}
			_, err := change.Rotate(f.T.Context(), former, root)
			testcheck.NoError(f.T, err)
		},
		"edits and a restart of the leader": func(f *stateFleet, _ *client.Client) {
			book := sim.Runbook("book", sim.ShellStep("other", "n5", "bad"))
			book.Expect = 1
			f.Define(fleet.RunbookType, book)

			edited := sim.ManyWindows(f.T, 1, sim.Hourly)[0]
			edited.Name, edited.Expect = "window", 1
			f.Define(fleet.WindowType, edited)

			leader := f.Leader()
			f.Crash(leader)
			f.Start(leader)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkRunsOutlast(t, 3, sim.Options{}, administer)
		})
	}
}

// The last voter is upgraded while work is running, so the feature level rises. The work succeeds.
func TestRunsOutlastTheUpgradeOfAVoter(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	levels := map[string]uint32{"n1": entry.MinLevel}
	checkRunsOutlast(t, 3, sim.Options{Levels: levels}, func(f *stateFleet, _ *client.Client) {
		f.Crash("n1")
		levels["n1"] = entry.MaxLevel
		f.Start("n1")
		f.Await(time.Minute, "the level rises", func() bool { return f.store().Features() == entry.MaxLevel })
	})
}

// checkRunsOutlast calls administer in a fleet of five hosts, while work is running on n4 and n5.
func checkRunsOutlast(t *testing.T, voterCount int, o sim.Options, administer func(*stateFleet, *client.Client)) {
	withState(t, voterCount, 5-voterCount, o, func(f *stateFleet) {
		f.sharedScripts = true // the three runs are meant to overlap
		runs := startWorkOfEachKind(f)

		c := f.Client()
		defer c.Close()
		administer(f, c)
		for _, run := range runs {
			if now := f.store().Execution(run.ID); len(now.Steps) > 1 {
				t.Errorf("%s is at step %d, want 1: it must start a step after the change", run.Type, len(now.Steps))
			}
		}

		for _, run := range runs {
			got := awaitRecord(f.Fleet, run.ID, func(e *fleet.Execution) bool { return !e.Open() })
			if got.Status != fleet.ExecutionSuccess || len(got.Steps) != 2 {
				t.Errorf("%s: got %s after %d steps (%s), want Success after 2", run.Type, got.Status, len(got.Steps), got.Reason)
			}
		}
	})
}

// startWorkOfEachKind starts a window, a rollout and a runbook, and returns them once each has sent
// the first of its two commands.
func startWorkOfEachKind(f *stateFleet) (runs []*state.Execution) {
	f.SetRunTime(30 * time.Second)
	targets := []fleet.WindowTarget{{Nodes: []string{"n4", "n5"}, InstanceIds: []fleet.NodeID{f.ID("n4"), f.ID("n5")}}}
	slices.Sort(targets[0].InstanceIds)

	// With rate control, n4 or n5 still waits for its turn when the voters change.
	w := sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
	w.Targets = targets
	f.CreateWindow("window", w)
	f.Call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "window"}, nil)

	f.associate("state", &fleet.Association{Script: "echo state", Schedule: "rate(1 day)", Targets: targets})

	f.Define(fleet.RunbookType, sim.Runbook("book", sim.ShellStep("first", "n4", "echo first"), sim.ShellStep("second", "n5", "echo second")))
	startRunbook(f.Fleet, "book")

	f.Await(time.Minute, "three runs have started", func() bool {
		runs = slices.DeleteFunc(f.store().OpenExecutions(), func(e *state.Execution) bool { return len(e.Steps) == 0 })
		return len(runs) == 3
	})
	return runs
}

// followerThatSigned returns a voter other than the leader whose signature is on the record of a run.
func followerThatSigned(f *stateFleet) string {
	store := f.store()
	for _, signature := range store.OpenExecutions()[0].Signatures {
		for _, voter := range store.Trust().Voters {
			if name := store.NodeName(voter.Node); voter.Key.ID() == signature.Key && name != f.Leader() {
				return name
			}
		}
	}
	f.T.Fatal("only the leader signed the run, want two voters")
	return ""
}
