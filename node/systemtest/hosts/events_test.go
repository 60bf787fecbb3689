package node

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
)

// pastEvents lists events, oldest first.
func (b *simulation) pastEvents(req fleet.ListEventsRequest) (all []fleet.Event) {
	b.t.Helper()
	c := b.client()
	defer c.Close()
	testcheck.NoError(b.t, c.Events(b.t.Context(), req, func(batch *client.EventBatch) error {
		all = append(all, batch.Events...)
		return nil
	}))
	slices.Reverse(all)
	return all
}

func TestLostHostsAndWarnings(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 2)
		defer b.stopAll()
		time.Sleep(20 * time.Second)
		b.advanceClocks(11 * time.Minute) // the hosts are no longer new
		now := b.clock(operators)
		since := now()
		expect := func(wait time.Duration, want ...string) (events []fleet.Event) {
			t.Helper()
			time.Sleep(wait)
			events = b.pastEvents(fleet.ListEventsRequest{Since: fleet.InstantOf(since.UnixNano()), On: []string{"host", "warning"}})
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
		applied := b.nodes[b.leader()].voter.Load().Store().Audit().Seq

		// Neither a new leader nor a restart of all voters may report a host as lost.
		old := b.leader()
		b.crash(old)
		b.awaitLeader(old)
		b.start(old)
		expect(100 * time.Second)
		for _, name := range []string{"n1", "n2", "n3"} {
			b.crash(name)
		}
		time.Sleep(time.Minute)
		for _, name := range []string{"n1", "n2", "n3"} {
			b.start(name)
		}
		expect(2 * time.Minute)
		if seq := b.nodes[b.leader()].voter.Load().Store().Audit().Seq; seq != applied {
			t.Errorf("the trail grew from %d to %d lines", applied, seq)
		}

		b.crash("n4")
		b.crash("n5")
		if lost := expect(2*time.Minute, "Lost n4", "Lost n5"); lost[0].Time != lost[1].Time || !lost[0].Failure() {
			t.Errorf("not one batch of failures: %+v", lost)
		}
		b.start("n4")
		expect(time.Minute+time.Second, "Back n4")

		// After the leader crashes, its successor reports only the old leader as lost, and does not
		// report n5 again.
		old = b.leader()
		b.crash(old)
		for _, e := range expect(3*time.Minute, "Lost "+old, "Raised NoSpareVoter", "Raised VoterUnreachable "+old) {
			if e.Failure() != (e.Text("status") == "Lost") {
				t.Errorf("failure is %t for %q", e.Failure(), e.Summary())
			}
		}
		b.start(old)
		expect(9*time.Minute, "Back "+old, "Cleared NoSpareVoter", "Cleared VoterUnreachable")
	})
}

func TestWatchContinuesOnAnotherVoter(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 3, 0)
		defer b.stopAll()
		time.Sleep(time.Minute)
		since := fleet.InstantOf(time.Now().UnixNano())
		watcher, sender := b.client(), b.client()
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
		for _, fault := range leaderFaults()[:2] {
			for name, n := range b.running() {
				if n.ID() == watcher.Node() {
					id := b.mustSend(sender)
					mend := fault.disturb(b, name)
					time.Sleep(40 * time.Second)
					mend()
					b.await(id)
					break
				}
			}
		}
		time.Sleep(time.Minute)
		cancel()
		watching.Wait()
		for _, e := range b.pastEvents(fleet.ListEventsRequest{Since: since}) {
			want = append(want, e.ID)
		}
		slices.Sort(got)
		if slices.Sort(want); len(want) < 10 || !slices.Equal(got, want) {
			t.Errorf("watched %q, listed %q", got, want)
		}
	})
}
