package hosts

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// Hosts and voters go off and return. Each loss and each return is reported exactly once, whoever
// leads, and a short absence is not reported.
func TestLostHostsAndWarnings(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		time.Sleep(20 * time.Second)
		f.AdvanceClocks(11 * time.Minute) // the hosts are no longer new

		// expect waits, and checks the events since its last call. want must be sorted.
		now := f.Clock(sim.Operator)
		since := now()
		expect := func(wait time.Duration, want ...string) (events []fleet.Event) {
			t.Helper()
			time.Sleep(wait)
			events = f.Events(fleet.ListEventsRequest{Since: fleet.InstantOf(since.UnixNano()), On: []string{"host", "warning"}})
			var got []string
			for _, e := range events {
				if e.Text("code") == "VotersUnreachable" { // it depends on which voters a host tries
					continue
				}
				got = append(got, strings.Join(strings.Fields(e.Text("status")+" "+e.Text("code")+" "+e.Text("host-name")), " "))
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Fatalf("events %q, want %q", got, want)
			}
			since = now()
			return events
		}
		applied := f.Nodes[f.Leader()].Voter().Store().Audit().Seq

		// Neither a new leader nor a restart of all voters may report a host as lost.
		old := f.Leader()
		f.Crash(old)
		f.AwaitLeaderOtherThan(old)
		f.Start(old)
		expect(100 * time.Second)
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Crash(name)
		}
		time.Sleep(time.Minute)
		for _, name := range []string{"n1", "n2", "n3"} {
			f.Start(name)
		}
		expect(2 * time.Minute)
		if seq := f.Nodes[f.Leader()].Voter().Store().Audit().Seq; seq != applied {
			t.Errorf("the trail has %d lines, want still %d", seq, applied)
		}

		f.Crash("n4")
		f.Crash("n5")
		if lost := expect(2*time.Minute, "Lost n4", "Lost n5"); lost[0].Time != lost[1].Time || !lost[0].Failure() {
			t.Errorf("got the events %+v, want failures with the same time", lost)
		}
		f.Start("n4")
		expect(time.Minute+time.Second, "Back n4")

		// After the leader crashes, its successor reports only the old leader as lost, and does not
		// report n5 again.
		old = f.Leader()
		f.Crash(old)
		for _, e := range expect(3*time.Minute, "Lost "+old, "Raised NoSpareVoter", "Raised VoterUnreachable "+old) {
			if e.Failure() != (e.Text("status") == "Lost") {
				t.Errorf("Failure is %t for %q, want it only for a lost host", e.Failure(), e.Summary())
			}
		}
		f.Start(old)
		expect(9*time.Minute, "Back "+old, "Cleared NoSpareVoter", "Cleared VoterUnreachable")
	})
}

// The voter that serves a watch crashes, and then the next one is isolated. The watch moves on by
// itself, and reports every event exactly once.
func TestWatchContinuesOnAnotherVoter(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 0)
		defer f.StopAll()
		time.Sleep(time.Minute)
		since := fleet.InstantOf(time.Now().UnixNano())
		watcher, sender := f.Client(), f.Client()
		defer watcher.Close()
		defer sender.Close()

		ctx, cancel := context.WithCancel(t.Context())
		var got, want []string
		var watching sync.WaitGroup
		watching.Go(func() {
			err := watcher.Events(ctx, fleet.ListEventsRequest{Follow: true}, func(batch *client.EventBatch) error {
				for _, e := range batch.Events {
					got = append(got, e.ID)
				}
				return nil
			})
			if ctx.Err() == nil {
				t.Errorf("the watch ended with %v, want it to run until it is canceled", err)
			}
		})
		time.Sleep(time.Second)

		// A command causes events during each fault.
		disturbed := 0
		for _, fault := range sim.LeaderFaults()[:2] {
			for name, n := range f.Running() {
				if n.ID() == watcher.Node() {
					id := f.Send(sender)
					mend := fault.Disturb(f, name)
					time.Sleep(40 * time.Second)
					mend()
					f.AwaitCommand(id)
					disturbed++
					break
				}
			}
		}
		if disturbed != 2 {
			t.Errorf("test setup: the watcher's voter was disturbed %d times, want 2", disturbed)
		}

		time.Sleep(time.Minute)
		cancel()
		watching.Wait()

		for _, e := range f.Events(fleet.ListEventsRequest{Since: since}) {
			want = append(want, e.ID)
		}
		slices.Sort(got)
		slices.Sort(want)
		if len(want) < 10 {
			t.Errorf("test setup: the fleet lists %d events, want at least 10", len(want))
		}
		if !slices.Equal(got, want) {
			t.Errorf("the watch reported %q, want the listed events %q", got, want)
		}
	})
}
