package commands

import (
	"slices"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/command/journal"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/trust/ticket"
)

// TestReplayedTickets replays the genuine ticket of a finished command: immediately; after a
// second, 23 hours and 25 hours; after a restart; after the journal entry was pruned; with
// another host's target index; and to a host of another fleet. None of them may run.
func TestReplayedTickets(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	inSimulation(t, 3, 2, func(t *testing.T, f *sim.Fleet, c *client.Client) {
		id := f.Send(c)
		if counts := f.CheckInvariants(id); counts[fleet.Success] != 5 {
			t.Fatalf("got %v, want 5 Success", counts)
		}

		// Rebuild the delivery that the host got.
		key := journal.Key{Command: id, Attempt: 1}
		e, ok := f.Nodes[theHost].Commands.Journal.Lookup(key)
		if !ok {
			t.Fatal("the host's journal does not have the command, want its entry")
		}
		store := f.Nodes[f.AwaitLeader()].Voter().Store()
		cmd := store.Command(id)
		caught := runcmd.Delivery{
			Ticket: e.Ticket, Index: e.Index, Path: ticket.NewTree(cmd.Targets).Path(int(e.Index)),
			Document: store.Content(cmd.Document), DocumentName: cmd.DocumentName, Parameters: cmd.Parameters,
		}

		bring := func(when, name string, d runcmd.Delivery, want ...runcmd.State) {
			t.Helper()
			f.Await(10*time.Minute, name+" knows the time", func() bool { _, ok := f.Nodes[name].Clock.FleetTime(); return ok })
			a, err := f.Nodes[name].Commands.Deliver(t.Context(), d)
			if err != nil || !slices.Contains(want, a.State) {
				t.Errorf("%s, to %s: %+v, %v; want one of the states %v", when, name, a, err, want)
			}
		}

		const done, refused = runcmd.Done, runcmd.Refused
		bring("at once", theHost, caught, done)
		time.Sleep(time.Second)
		bring("after a second", theHost, caught, done)

		f.Crash(theHost)
		f.Start(theHost)
		f.AwaitReady(theHost)
		bring("after a restart", theHost, caught, done)

		for name := range f.Hosts {
			if name == theHost {
				continue
			}
			// This host already ran the command. Another target's delivery must not run it again.
			bring("with another's place", name, caught, done, refused)
		}

		later := func(d time.Duration) {
			for name := range f.Hosts {
				f.SetSkew(name, d)
			}
			time.Sleep(time.Minute)
		}
		later(23 * time.Hour)
		bring("after 23 hours", theHost, caught, done)
		later(25 * time.Hour)
		bring("after 25 hours", theHost, caught, done)

		// Once the journal has forgotten the command, only the age of the ticket protects the host.
		later(50 * time.Hour)
		f.Crash(theHost) // a restart prunes the journal
		f.Start(theHost)
		f.AwaitReady(theHost)
		f.Await(10*time.Minute, "the journal has forgotten the command", func() bool {
			_, ok := f.Nodes[theHost].Commands.Journal.Lookup(key)
			return !ok
		})
		bring("when it is forgotten", theHost, caught, refused)

		time.Sleep(time.Minute)
		for name := range f.Hosts {
			if n := f.TimesRun(id, name); n != 1 {
				t.Errorf("it ran %d times on %s, want once", n, name)
			}
		}

		other := sim.New(t, 1, 0)
		defer other.StopAll()
		other.Await(10*time.Minute, "the time", func() bool { _, ok := other.Nodes["n1"].Clock.FleetTime(); return ok })
		if a, err := other.Nodes["n1"].Commands.Deliver(t.Context(), caught); err != nil || a.State != refused || len(a.Result) > 0 {
			t.Errorf("to a host of another fleet: got %+v, %v; want Refused without a result", a, err)
		}
		if n := other.TimesRun(id, "n1"); n != 0 {
			t.Errorf("it ran %d times in another fleet, want 0", n)
		}
	})
}
