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

func TestLostHostsAndWarnings(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 3, 2)
		defer f.StopAll()
		time.Sleep(20 * time.Second)
		f.AdvanceClocks(11 * time.Minute) // the hosts are no longer new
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
			if slices.Sort(got); !slices.Equal(got, want) {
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
			t.Errorf("the trail grew from %d to %d lines", applied, seq)
		}

		f.Crash("n4")
		f.Crash("n5")
		if lost := expect(2*time.Minute, "Lost n4", "Lost n5"); lost[0].Time != lost[1].Time || !lost[0].Failure() {
			t.Errorf("not one batch of failures: %+v", lost)
		}
		f.Start("n4")
		expect(time.Minute+time.Second, "Back n4")

		// After the leader crashes, its successor reports only the old leader as lost, and does not
		// report n5 again.
		old = f.Leader()
		f.Crash(old)
		for _, e := range expect(3*time.Minute, "Lost "+old, "Raised NoSpareVoter", "Raised VoterUnreachable "+old) {
			if e.Failure() != (e.Text("status") == "Lost") {
				t.Errorf("failure is %t for %q", e.Failure(), e.Summary())
			}
		}
		f.Start(old)
		expect(9*time.Minute, "Back "+old, "Cleared NoSpareVoter", "Cleared VoterUnreachable")
	})
}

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
			if err := watcher.Events(ctx, fleet.ListEventsRequest{Follow: true}, func(batch *client.EventBatch) error {
				for _, e := range batch.Events {
					got = append(got, e.ID)
				}
				return nil
			}); ctx.Err() == nil {
				t.Errorf("the watch ended: %v", err)
			}
		})
		time.Sleep(time.Second)
		for _, fault := range sim.LeaderFaults()[:2] {
			for name, n := range f.Running() {
				if n.ID() == watcher.Node() {
					id := f.Send(sender)
					mend := fault.Disturb(f, name)
					time.Sleep(40 * time.Second)
					mend()
					f.AwaitCommand(id)
					break
				}
			}
		}
		time.Sleep(time.Minute)
		cancel()
		watching.Wait()
		for _, e := range f.Events(fleet.ListEventsRequest{Since: since}) {
			want = append(want, e.ID)
		}
		slices.Sort(got)
		if slices.Sort(want); len(want) < 10 || !slices.Equal(got, want) {
			t.Errorf("watched %q, listed %q", got, want)
		}
	})
}
