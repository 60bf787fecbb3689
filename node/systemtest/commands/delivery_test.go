package commands

import (
	"encoding/json"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/ssm"
)

// A command runs on every host of a healthy fleet, and a watcher gets the output of each.
func TestCommandOnEveryHost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		id := f.Send(c)
		var last fleet.CommandEvent
		outputs := map[string]string{}
		err := c.Watch(t.Context(), fleet.WatchCommandRequest{CommandId: id, Output: true}, func(e fleet.WatchEvent) error {
			if e.Command != nil {
				last = *e.Command
			}
			if e.Invocation != nil && e.Invocation.Final {
				outputs[e.Invocation.Name] = e.Invocation.Stdout.Text
			}
			return nil
		})
		testcheck.NoError(t, err)

		if last.SuccessCount != 5 || !last.Ended {
			t.Errorf("last event %+v, want 5 successes", last)
		}
		for name := range f.Hosts {
			if want := "hello from " + name + "\n"; outputs[name] != want {
				t.Errorf("output of %s is %q, want %q", name, outputs[name], want)
			}
		}
		f.CheckInvariants(id)
	})
}

// TestLeaderFailover crashes and isolates leaders in the middle of commands. Each command must
// still end on every host, and run there at most once.
func TestLeaderFailover(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	alone := sim.LeaderFault{Name: "alone with the operator and an agent", Disturb: func(f *sim.Fleet, leader string) func() {
		var left, right []*memnet.Host
		for name, h := range f.Hosts {
			if name == leader || name == "n4" {
				left = append(left, h)
			} else {
				right = append(right, h)
			}
		}
		f.Net.Partition(append(left, f.OperatorHost), right)
		return f.Net.HealAll
	}}

	for _, tc := range append(sim.LeaderFaults(), alone) {
		t.Run(tc.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := sim.New(t, 3, 2)
				defer f.StopAll()

				for round := range 3 {
					// Pick a random point in the command's lifecycle: before delivery, while it runs, or while
					// results arrive.
					c := f.Client()
					id := f.Send(c)
					time.Sleep(time.Duration(rand.N(2500)) * time.Millisecond)

					leader := f.AwaitLeader()
					heal := tc.Disturb(f, leader)
					time.Sleep(time.Duration(5+rand.N(10)) * time.Second)
					heal()

					f.AwaitLeader()
					counts := f.CheckInvariants(id)
					t.Logf("round %d: %v", round, counts)
					c.Close()
				}
			})
		})
	}
}

// TestAgentCrashes crashes non-voters during commands. Started invocations must become
// Interrupted, and none may start twice.
func TestAgentCrashes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 3)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()

		seen := map[fleet.InvocationState]int{}
		for range 12 {
			id := f.Send(c)
			time.Sleep(time.Duration(rand.N(3000)) * time.Millisecond)
			f.Crash("n3")
			time.Sleep(time.Duration(rand.N(5000)) * time.Millisecond)
			f.Start("n3")
			for s, n := range f.CheckInvariants(id) {
				seen[s] += n
			}
		}

		t.Log(seen)
		if seen[fleet.Interrupted] == 0 {
			t.Error("no run was interrupted in 12 crashes, so the test did not exercise recovery")
		}
	})
}

// TestRepeatedRequestIsAnsweredOnce sends one signed request to every voter, twice. It must
// create only one command.
func TestRepeatedRequestIsAnsweredOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()

		content, _, _ := document.Builtin("AWS-RunShellScript")
		body, err := json.Marshal(ssm.SendCommandRequest{
			DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
			Targets: []ssm.Target{{Key: "InstanceIds", Values: []string{"*"}}}, Parameters: map[string][]string{"commands": {"true"}},
			MaxConcurrency: "100%", MaxErrors: "100%",
		})
		testcheck.NoError(t, err)
		proof := identity.SignProof(f.Credential.Key, identity.Proof{
			Fleet: f.Credential.Fleet, Operator: f.Credential.Operator, Key: f.Credential.Key.Public().ID(), Operation: "SendCommand",
			Body: fleet.Sum(body), Nonce: [16]byte{1}, NotAfter: time.Now().Add(5 * time.Minute).UnixNano(),
		})

		ids := map[string]bool{}
		for range 2 {
			for _, n := range f.Nodes {
				answer, err := n.Voter().StateWriter.Mutate(t.Context(), "SendCommand", body, proof)
				testcheck.NoError(t, err)
				var sent ssm.SendCommandResult
				testcheck.NoError(t, json.Unmarshal(answer, &sent))
				ids[sent.Command.CommandId] = true
			}
		}

		if len(ids) != 1 {
			t.Errorf("one signed request became the commands %v, want one", ids)
		}
		for id := range ids {
			f.CheckInvariants(fleet.CommandID(id))
		}
	})
}
