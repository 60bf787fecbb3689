//go:build faults && unix

package faults

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/ssm"
)

// cell is one test case: a failpoint at which a process is killed, and the host that reaches it.
type cell struct {
	point    failpoint.Point
	onLeader bool
	agent    []string // allowed final states if the target host is the one killed
}

var (
	once  = []string{"Success"}
	cut   = []string{"Interrupted"}
	any3  = []string{"Success", "Interrupted"}
	cells = []cell{
		{failpoint.Propose, true, once}, {failpoint.Committed, true, once},
		{failpoint.Dispatch, true, any3},
		{failpoint.Arrived, false, once}, {failpoint.Accept, false, once}, {failpoint.Accepted, false, once},
		{failpoint.Answer, false, any3}, {failpoint.Heard, true, any3},
		{failpoint.Start, false, once}, {failpoint.Started, false, cut}, {failpoint.Exec, false, cut}, {failpoint.Runs, false, any3},
		{failpoint.Exited, false, any3}, {failpoint.Finish, false, any3}, {failpoint.Finished, false, once},
		{failpoint.Send, false, once}, {failpoint.Received, true, any3},
		{failpoint.Decide, true, any3}, {failpoint.Decided, true, any3},
		{failpoint.Acknowledge, false, once}, {failpoint.Known, false, once},
		{failpoint.Cancel, false, []string{"Interrupted", "Cancelled"}}, {failpoint.Cancelled, false, []string{"Cancelled"}},
	}
)

// judge waits for a command to finish and checks its states on the killed host and the others.
// It returns the killed host's state and the number of hosts that ran it more than once.
func (f *processes) judge(name string, id fleet.CommandID, victim *host, its, others []string) (state string, doubles int) {
	f.t.Helper()
	for node, s := range f.ended(id) {
		want, runs := others, f.runs(id, node)
		if node == victim.id {
			want, state = its, s
		}
		if runs > 1 {
			doubles++
			f.t.Errorf("%s: %s ran %d times on %s", name, id, runs, node)
		}
		if !slices.Contains(want, s) || s == "Success" && runs != 1 {
			f.t.Errorf("%s: %s on %s (ended: %v): %s and %d runs, want one of %v", name, id, node, node == victim.id, s, runs, want)
		}
	}
	return state, doubles
}

// TestKillTable sends SIGKILL to the leader or a target at each failpoint of a command's
// lifecycle, FLEET_KILLS times per cell (3 by default). With -short it runs a sample.
//
// The S15 failpoints (journal expiry) occur two days after a command, so only the simulation
// covers them.
func TestKillTable(t *testing.T) {
	seed := seedOf(t)
	f := start(t, 3, 2)
	watched := f.hosts[3]
	kills, killed, doubles := number("FLEET_KILLS", 3), 0, 0
	states := map[string]int{}
	began := time.Now()
	for i, c := range cells {
		for _, who := range []string{"leader", "agent"} {
			if testing.Short() && (i*2+len(who))%6 != 0 {
				continue
			}
			for round := range kills {
				name := fmt.Sprintf("%s/%s/%d", c.point, who, round)
				leader := f.leader(nil)
				on, victim := watched, watched
				if c.onLeader {
					on = leader
				}
				if who == "leader" {
					victim = leader
				}
				takes := "0.3"
				if c.point == failpoint.Cancel || c.point == failpoint.Cancelled {
					takes = "20"
				}
				on.trap(c.point, victim)
				id := f.order(takes)
				if takes == "20" {
					f.until("it runs", time.Minute, func() bool { return f.runs(id, watched.id) == 1 })
					f.call("CancelCommand", ssm.CancelCommandRequest{CommandId: string(id)}, nil)
				}
				if !victim.endsWithin(time.Minute) {
					t.Fatalf("%s: the point was not reached", name)
				}
				on.disarm(c.point)
				victim.restartAfter(time.Duration(seed.IntN(2000)) * time.Millisecond)
				killed++
				others, its := once, any3
				switch {
				case who == "agent":
					its = c.agent
				case takes == "20":
					its = []string{"Interrupted", "Cancelled"}
				}
				if takes == "20" {
					others = []string{"Cancelled"}
				}
				state, again := f.judge(name, id, victim, its, others)
				states[state]++
				doubles += again
			}
		}
	}
	// Wait to detect delayed duplicate runs.
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	<-ctx.Done()
	t.Logf("%d processes killed: %d double runs, 0 unfinished invocations, states on killed hosts %v, in %s", killed, doubles, states, time.Since(began).Round(time.Second))
}

// relayCells are the failpoints at which a relay is killed. Its journal determines the outcome
// of its own invocation.
var relayCells = []cell{
	{point: failpoint.Relay, agent: once}, {point: failpoint.Relayed, agent: any3},
	{point: failpoint.Arrived, agent: once}, {point: failpoint.Accept, agent: once}, {point: failpoint.Accepted, agent: once},
	{point: failpoint.Answer, agent: any3},
	{point: failpoint.Start, agent: once}, {point: failpoint.Started, agent: cut}, {point: failpoint.Exec, agent: cut}, {point: failpoint.Runs, agent: any3},
	{point: failpoint.Exited, agent: any3}, {point: failpoint.Finish, agent: any3}, {point: failpoint.Finished, agent: once},
	{point: failpoint.Forward, agent: any3},
	{point: failpoint.Decide, onLeader: true, agent: any3}, {point: failpoint.Decided, onLeader: true, agent: any3},
	{point: failpoint.Acknowledge, agent: once}, {point: failpoint.Known, agent: once},
}

// relay finds a relay that is not a voter. A leader only uses hosts that it has dialed, which
// takes up to a minute, and avoids failed relays for five minutes. If only voters remain,
// relay forces a leader change.
func (f *processes) relay(voters int) (relay *host) {
	f.t.Helper()
	next := time.Now().Add(30 * time.Second)
	f.until("a relay that is no voter", 5*time.Minute, func() bool {
		if time.Now().After(next) {
			next = time.Now().Add(30 * time.Second)
			old := f.leader(nil)
			old.kill()
			f.leader(old)
			old.start()
			old.ready()
		}
		for _, h := range f.hosts[voters:] {
			h.mark(failpoint.Relay)
		}
		f.ended(f.order("0"))
		for _, h := range f.hosts[voters:] {
			if h.marked(failpoint.Relay) {
				relay = h
			}
		}
		return relay != nil
	})
	return relay
}

// TestKillTableRelay sends SIGKILL to a relay at each of its failpoints, FLEET_KILLS times (3
// by default). With -short it runs a sample.
func TestKillTableRelay(t *testing.T) {
	seed := seedOf(t)
	// Ten targets need four relays, so at least one is not a voter.
	f := prepare(t, 10)
	f.direct = 3
	f.bootstrap(3)
	kills, killed, doubles := number("FLEET_KILLS", 3), 0, 0
	states := map[string]int{}
	began := time.Now()
	for i, c := range relayCells {
		if testing.Short() && i%6 != 0 {
			continue
		}
		for round := range kills {
			name := fmt.Sprintf("%s/relay/%d", c.point, round)
			for try := 0; ; try++ {
				victim, on := f.relay(3), f.leader(nil)
				if !c.onLeader {
					on = victim
				}
				on.trap(c.point, victim)
				id := f.order("0.3")
				if !victim.endsWithin(20 * time.Second) {
					// The leader temporarily avoids a relay that has failed.
					if try == 10 {
						t.Fatalf("%s: the point was not reached", name)
					}
					on.disarm(c.point)
					f.judge(name, id, victim, once, once)
					continue
				}
				on.disarm(c.point)
				victim.restartAfter(time.Duration(seed.IntN(2000)) * time.Millisecond)
				killed++
				state, again := f.judge(name, id, victim, c.agent, once)
				states[state]++
				doubles += again
				break
			}
		}
	}
	t.Logf("%d relays killed: %d double runs, 0 unfinished invocations, states on killed relays %v, in %s", killed, doubles, states, time.Since(began).Round(time.Second))
}
