package hosts

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/sim"
	"fleet/node/spec/liveness"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// beat is the longest time between two scheduled heartbeats, and their delivery.
const beat = liveness.HeartbeatInterval*6/5 + 2*time.Second

// newQuietFleet returns three voters and three agents that behave like a fleet of 6,000 hosts.
func newQuietFleet(t *testing.T) *sim.Fleet {
	t.Helper()
	f := sim.NewWith(t, 3, 3, sim.Options{Configure: func(_ string, c *node.Config) { c.Simulation.HostsPerBeat = 1 }})
	time.Sleep(time.Minute)
	return f
}

// lastAnswered returns when a voter last answered a heartbeat of the host.
func lastAnswered(f *sim.Fleet, name string) time.Time {
	_, at := f.Nodes[name].Roster.List()
	return at
}

// awaitExcuse waits until a host has just been excused, so that only news can cause a heartbeat
// in the next minute.
func awaitExcuse(f *sim.Fleet, name string) {
	f.T.Helper()
	n, since := f.Nodes[name], time.Now()
	expectsHeartbeat := func(voter fleet.NodeID) bool { return !n.Heartbeats.Excused(voter) }
	f.Await(5*time.Minute, name+" is excused", func() bool {
		return lastAnswered(f, name).After(since) && !slices.ContainsFunc(n.Beats.Regular(), expectsHeartbeat)
	})
}

// presenceOf returns what the voters together know about a host.
func presenceOf(f *sim.Fleet, id fleet.NodeID) presence.Seen {
	return f.Nodes[f.AwaitLeader()].Voter().Presence(f.T.Context())[id]
}

// countBeats returns how many rounds of heartbeats n4 sends in five minutes, in which it must always be online.
func countBeats(f *sim.Fleet) (rounds int) {
	f.T.Helper()
	for last, end := lastAnswered(f, "n4"), time.Now().Add(5*time.Minute); time.Now().Before(end); time.Sleep(2 * time.Second) {
		if at := lastAnswered(f, "n4"); at.Sub(last) > time.Second {
			rounds, last = rounds+1, at
		}

		seen, status := presenceOf(f, f.ID("n4")), f.Nodes["n4"].LocalStatus()
		if time.Since(seen.LastSeen) > beat || len(seen.Reach) != 3 {
			f.T.Fatalf("at %s, the voters have %+v, want n4 seen within %s and reached by all 3", time.Now(), seen, beat)
		}
		if !status.QuorumReachable || len(status.Warnings) > 0 {
			f.T.Fatalf("at %s, n4 has the status %+v, want a reachable quorum and no warnings", time.Now(), status)
		}
	}
	return rounds
}

// In a large fleet, the voters excuse idle hosts from most heartbeats. That must not delay any news in
// either direction, nor the detection of a lost host.
func TestQuietHosts(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	run := func(name string, test func(*testing.T, *sim.Fleet)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newQuietFleet(t)
				defer f.StopAll()
				test(t, f)
			})
		})
	}

	run("an idle host keeps its connections and omits heartbeats", func(t *testing.T, f *sim.Fleet) {
		links := func() (all []rpc.Link) {
			for _, v := range f.Nodes["n4"].Voters() {
				all = append(all, f.Nodes["n4"].RPC().Uplink(v))
			}
			return all
		}
		before := links()

		// Each voter times its own excuse, and one that joined the quorum after n4's first heartbeat
		// starts later. A heartbeat to both brings them into step, so that rounds can be counted.
		awaitExcuse(f, "n4")
		f.Nodes["n4"].Beats.Kick()
		time.Sleep(time.Second)

		if rounds := countBeats(f); rounds < 2 || rounds > 4 {
			t.Errorf("%d rounds of heartbeats in five minutes, want about 3", rounds)
		}
		if after := links(); !slices.Equal(after, before) {
			t.Errorf("n4 has the connections %v, want still %v", after, before)
		}
		if slices.ContainsFunc(before, func(l rpc.Link) bool { return !l.Quiet() }) {
			t.Error("a connection of n4 is not quiet, want all quiet")
		}
		expectQuickCommand(f, "a command", 2*sim.RunTime)
	})

	run("while a voter is down, a host omits heartbeats and keeps warning", func(t *testing.T, f *sim.Fleet) {
		n := f.Nodes["n4"]
		follower := n.Beats.Regular()[1]
		f.Net.Isolate(f.Hosts[n.FleetView.DisplayName(follower)])
		time.Sleep(2 * time.Minute)

		awaitExcuse(f, "n4")
		for range 20 {
			if warnings := presenceOf(f, n.ID()).Warnings; !slices.Contains(warnings, warning.VotersUnreachable.Code) {
				t.Fatalf("at %s, n4 has the warnings %v, want %s", time.Now(), warnings, warning.VotersUnreachable.Code)
			}
			time.Sleep(10 * time.Second)
		}

		f.Net.HealAll()
		f.Await(2*beat, "n4 returns to the voter", func() bool { return slices.Contains(n.Beats.Regular(), follower) })
	})

	run("news arrives within one interval", func(t *testing.T, f *sim.Fleet) {
		n := f.Nodes["n4"]
		awaitExcuse(f, "n4")
		c, removed := f.Client(), f.ID("n6")
		f.LabelAsWeb(c, "n5")
		f.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(removed)}, nil)
		c.Close()
		f.Await(beat, "n4 learns of a removal", func() bool { return n.Roster.IsRemoved(removed) })
		f.Await(beat, "n4 learns of a label", func() bool {
			rows, _ := n.Roster.List()
			return slices.ContainsFunc(rows, func(r rpc.ViewRow) bool { return r.Labels["role"] == "web" })
		})

		awaitExcuse(f, "n4")
		n.QuorumRole.Fenced.Store(&fleet.Warning{Code: "Planted"})
		f.Await(beat, "the voters learn of a warning", func() bool { return slices.Contains(presenceOf(f, n.ID()).Warnings, "Planted") })

		awaitExcuse(f, "n4")
		old := f.AwaitLeader()
		f.Hosts[old].Down()
		next := f.ID(f.AwaitLeaderOtherThan(old))
		f.Await(beat+5*time.Second, "n4 learns of the new leader", func() bool { return n.Leader() == next })
	})

	run("new gossip keys and a new trust.json end an excuse", func(t *testing.T, f *sim.Fleet) {
		n, c := f.Nodes["n4"], f.Client()
		defer c.Close()
		awaitExcuse(f, "n4")
		keys := len(gossipKeysOf(f, "n4"))
		f.CallWith(c, "RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
		f.Await(beat, "n4 has the new gossip key", func() bool { return len(gossipKeysOf(f, "n4")) > keys })

		time.Sleep(5 * time.Minute) // the rotation ends
		awaitExcuse(f, "n4")
		change, since := f.PlanReplacement(c, "n3", "n5", false), time.Now()
		f.ChangeQuorum(c, change)
		f.Await(beat, "n4 reports with the new trust.json", func() bool {
			return n.Trust().HasVoter(f.ID("n5")) && lastAnswered(f, "n4").After(since)
		})
	})

	run("a lost host goes offline as soon as with heartbeats", func(t *testing.T, f *sim.Fleet) {
		for name, lose := range map[string]func(string){"n4": f.Crash, "n5": func(name string) { f.Net.Isolate(f.Hosts[name]) }} {
			id := f.ID(name)
			awaitExcuse(f, name)
			lost, limit := time.Now(), f.Nodes[name].FleetView.LostAfter()
			lose(name)
			f.Await(limit+time.Second, name+" is offline", func() bool { return !presenceOf(f, id).Online(time.Now(), limit) })
			if seen := presenceOf(f, id).LastSeen; seen.After(lost) {
				t.Errorf("%s was last seen at %s, want no later than its loss at %s", name, seen, lost)
			}
		}

		f.Await(time.Minute, "n5 notices", func() bool { return !f.Nodes["n5"].LocalStatus().QuorumReachable })
		f.Net.HealAll()
		awaitExcuse(f, "n5")
	})
}
