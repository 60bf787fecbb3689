package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
	"fleet/node/spec/liveness"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// beat is the longest time between two scheduled heartbeats, and their delivery.
const beat = liveness.HeartbeatInterval*6/5 + 2*time.Second

// newQuietFleet returns three voters and three agents that behave like a fleet of 6,000 hosts.
func newQuietFleet(t *testing.T, levels map[string]uint32) *simulation {
	t.Helper()
	b := newSimulationWith(t, 3, 3, simulationOptions{levels: levels, config: func(_ string, c *Config) { c.hostsPerBeat = 1 }})
	time.Sleep(time.Minute)
	return b
}

// answered returns when a voter last answered a heartbeat of the host.
func (b *simulation) answered(name string) time.Time {
	_, at := b.nodes[name].view.List()
	return at
}

// awaitExcuse waits until a host has just been excused, so that only news can cause a heartbeat
// in the next minute.
func (b *simulation) awaitExcuse(name string) {
	b.t.Helper()
	n, since := b.nodes[name], time.Now()
	b.wait(5*time.Minute, name+" is excused", func() bool {
		return b.answered(name).After(since) && !slices.ContainsFunc(n.beats.Regular(), func(v fleet.NodeID) bool { return !n.heartbeats.Excused(v) })
	})
}

// presenceOf returns what the voters together know about a host.
func (b *simulation) presenceOf(id fleet.NodeID) presence.Seen {
	return b.nodes[b.awaitLeader("")].voter.Load().Presence(b.t.Context())[id]
}

// countBeats returns how many rounds of heartbeats n4 sends in five minutes, in which it must always be online.
func (b *simulation) countBeats() (rounds int) {
	b.t.Helper()
	for last, end := b.answered("n4"), time.Now().Add(5*time.Minute); time.Now().Before(end); time.Sleep(2 * time.Second) {
		if at := b.answered("n4"); at.Sub(last) > time.Second {
			rounds, last = rounds+1, at
		}
		seen, status := b.presenceOf(b.id("n4")), b.nodes["n4"].LocalStatus()
		if time.Since(seen.LastSeen) > beat || len(seen.Reach) != 3 || !status.QuorumReachable || len(status.Warnings) > 0 {
			b.t.Fatalf("at %s, the voters have %+v, and n4 has %+v", time.Now(), seen, status)
		}
	}
	return rounds
}

func TestQuietHosts(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	run := func(name string, levels map[string]uint32, test func(*testing.T, *simulation)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newQuietFleet(t, levels)
				defer b.stopAll()
				test(t, b)
			})
		})
	}
	older := map[string]uint32{"n1": entry.QuietLevel - 1, "n2": entry.QuietLevel - 1, "n3": entry.QuietLevel - 1}
	run("an idle host keeps its connections and omits heartbeats", nil, func(t *testing.T, b *simulation) {
		links := func() (all []rpc.Link) {
			for _, v := range b.nodes["n4"].Voters() {
				all = append(all, b.nodes["n4"].rpc.Uplink(v))
			}
			return all
		}
		before := links()

		// Each voter times its own excuse, and one that joined the quorum after n4's first heartbeat
		// starts later. A heartbeat to both brings them into step, so that rounds can be counted.
		b.awaitExcuse("n4")
		b.nodes["n4"].beats.Kick()
		time.Sleep(time.Second)

		if rounds := b.countBeats(); rounds < 2 || rounds > 4 {
			t.Errorf("%d rounds of heartbeats in five minutes, want about 3", rounds)
		}
		if !slices.Equal(links(), before) || slices.ContainsFunc(before, func(l rpc.Link) bool { return !l.Quiet() }) {
			t.Error("a connection was closed, or is not quiet")
		}
		b.quick("a command", 2*runTime)
	})
	run("with older voters, no heartbeat is omitted", older, func(t *testing.T, b *simulation) {
		if rounds := b.countBeats(); rounds < 16 {
			t.Errorf("%d rounds of heartbeats in five minutes, want about 20", rounds)
		}
	})
	run("while a voter is down, a host omits heartbeats and keeps warning", nil, func(t *testing.T, b *simulation) {
		n := b.nodes["n4"]
		follower := n.beats.Regular()[1]
		b.net.Isolate(b.hosts[n.fleetView.DisplayName(follower)])
		time.Sleep(2 * time.Minute)

		b.awaitExcuse("n4")
		for range 20 {
			if warnings := b.presenceOf(n.ID()).Warnings; !slices.Contains(warnings, warning.VotersUnreachable.Code) {
				t.Fatalf("at %s, n4 has the warnings %v", time.Now(), warnings)
			}
			time.Sleep(10 * time.Second)
		}

		b.net.HealAll()
		b.wait(2*beat, "n4 returns to the voter", func() bool { return slices.Contains(n.beats.Regular(), follower) })
	})
	run("news arrives within one interval", nil, func(t *testing.T, b *simulation) {
		n := b.nodes["n4"]
		b.awaitExcuse("n4")
		c, removed := b.client(), b.id("n6")
		b.labelWeb(c, "n5")
		b.mustCall(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(removed)}, nil)
		c.Close()
		b.wait(beat, "n4 learns of a removal", func() bool { return n.view.IsRemoved(removed) })
		b.wait(beat, "n4 learns of a label", func() bool {
			rows, _ := n.view.List()
			return slices.ContainsFunc(rows, func(r rpc.ViewRow) bool { return r.Labels["role"] == "web" })
		})

		b.awaitExcuse("n4")
		n.quorumRole.Fenced.Store(&fleet.Warning{Code: "Planted"})
		b.wait(beat, "the voters learn of a warning", func() bool { return slices.Contains(b.presenceOf(n.ID()).Warnings, "Planted") })

		b.awaitExcuse("n4")
		old := b.awaitLeader("")
		b.hosts[old].Down()
		next := b.id(b.awaitLeader(old))
		b.wait(beat+5*time.Second, "n4 learns of the new leader", func() bool { return n.Leader() == next })
	})
	run("new gossip keys and a new trust.json end an excuse", nil, func(t *testing.T, b *simulation) {
		n, c := b.nodes["n4"], b.client()
		defer c.Close()
		b.awaitExcuse("n4")
		keys := len(b.keysOf("n4"))
		b.mustCall(c, "RotateGossipKey", fleet.RotateGossipKeyRequest{}, nil)
		b.wait(beat, "n4 has the new gossip key", func() bool { return len(b.keysOf("n4")) > keys })

		time.Sleep(5 * time.Minute) // the rotation ends
		b.awaitExcuse("n4")
		change, since := b.replaceVoter(c, "n3", "n5", false), time.Now()
		b.mustChange(c, change)
		b.wait(beat, "n4 reports with the new trust.json", func() bool { return n.Trust().HasVoter(b.id("n5")) && b.answered("n4").After(since) })
	})
	run("a lost host goes offline as soon as with heartbeats", nil, func(t *testing.T, b *simulation) {
		for name, lose := range map[string]func(string){"n4": b.crash, "n5": func(name string) { b.net.Isolate(b.hosts[name]) }} {
			id := b.id(name)
			b.awaitExcuse(name)
			lost, limit := time.Now(), b.nodes[name].fleetView.LostAfter()
			lose(name)
			b.wait(limit+time.Second, name+" is offline", func() bool { return !b.presenceOf(id).Online(time.Now(), limit) })
			if seen := b.presenceOf(id).LastSeen; seen.After(lost) {
				t.Errorf("%s was lost at %s, but last seen at %s", name, lost, seen)
			}
		}
		b.wait(time.Minute, "n5 notices", func() bool { return !b.nodes["n5"].LocalStatus().QuorumReachable })
		b.net.HealAll()
		b.awaitExcuse("n5")
	})
}
