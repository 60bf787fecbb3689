package automation

import (
	"bytes"
	"context"
	"log/slog"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// TestWindowsAfterRestore restores a backup that is older than what the hosts have run. The
// backup also holds a run of a removed window that a former voter signed.
func TestWindowsAfterRestore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, when := range []string{"before a run", "during a run"} {
		t.Run(when, func(t *testing.T) {
			sim.Run(t, 1, 3, sim.Options{}, func(f *sim.Fleet) {
				t := f.T

				// n1 signs a run, and is then replaced as the voter.
				f.CreateWindow("removed", sim.HourlyWindow(fleet.WindowTask{Name: "only"}))
				expectOnEveryHost(f, startWindowNow(f, "removed"))
				removeDefinition(f, fleet.WindowType, "removed")
				f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
				f.PlanAndChangeQuorum(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.PlanReplacement(c, "n1", "n2", false) })
				f.Await(time.Minute, "n2 is the voter", f.VotersAre("n2"))
				history := f.Executions("removed")

				w := sim.HourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
				w.Targets[0].ExcludeIds = []fleet.NodeID{f.ID("n2")}
				f.CreateWindow("w", w)
				f.Define(fleet.FreezeType, client.Change{
					DefineItem: fleet.DefineItem{Name: "later"},
					Content:    []byte(`{"Periods":[{"From":"2001-01-01T00:00:00Z","Until":"2001-01-02T00:00:00Z"}]}`),
				})

				// Make the backup, and let the run finish.
				f.JumpBeforeHour(1)
				id := scheduledRunID(f, "w", 1)
				if when == "during a run" {
					command := firstCommand(f, id)
					f.Await(10*time.Minute, "two hosts start", func() bool { return f.TotalRuns(command) == 2 })
				}
				b, info := f.Backup()
				if info.Windows != 1 || info.Freezes != 1 {
					t.Errorf("the backup counts %d windows and %d freezes, want one of each", info.Windows, info.Freezes)
				}
				expectRun(f, id, fleet.ExecutionSuccess, "")
				processes := checkNothingElseRan(f)

				f.Crash("n2")
				f.Restore(b, "n3")
				if when == "during a run" {
					run := awaitRecord(f, id, func(e *fleet.Execution) bool { return !e.Open() })
					if run.Status != fleet.ExecutionFailed || !strings.Contains(run.Reason, "the fleet was restored") || run.Hosts.Failed == 0 {
						t.Errorf("the interrupted run is %+v, want it Failed by the restore, with failed hosts", run)
					}
					t.Logf("%s: %s", run.Status, run.Reason)
				} else {
					expectOnEveryHost(f, id) // the hosts answer from their journals
				}
				if got := f.Executions("removed"); !reflect.DeepEqual(got, history) {
					t.Errorf("history after the restore: %+v, want %+v", got, history)
				}

				// The next run is normal. Its two tasks are the only processes since the restore.
				f.JumpBeforeHour(2)
				expectOnEveryHost(f, scheduledRunID(f, "w", 2))
				total := 0
				for _, n := range f.AllRuns() {
					total += n
				}
				if want := processes + 2*len(f.Nodes); total != want {
					t.Errorf("%d processes ran, want %d", total, want)
				}
				f.Backup() // the restored state passes verification too
			})
		})
	}
}

// lineCounter counts the log lines that contain a text.
type lineCounter struct {
	text string
	n    atomic.Int32
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(c.text)) {
		c.n.Add(1)
	}
	return len(line), nil
}

// TestRefusedTicketIsLoggedOnce recovers a fleet during an installation that a host has not received.
// The command stays open until it expires, and gets no ticket.
func TestRefusedTicketIsLoggedOnce(t *testing.T) {
	t.Parallel()
	waits := &lineCounter{text: "command delivery delayed"}
	o := sim.Options{Configure: func(_ string, c *node.Config) { c.Logger = slog.New(slog.NewTextHandler(waits, nil)) }}
	sim.Run(t, 1, 1, o, func(f *sim.Fleet) {
		w := sim.HourlyWindow(fleet.WindowTask{Name: "only", DeliverWithin: "1m", MaxConcurrency: fleet.Unlimited, MaxErrors: fleet.Unlimited})
		w.Tasks[0].Script, w.Tasks[0].Patch = "", fleet.PatchInstall
		w.Targets = []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{f.ID("n2")}}}
		f.CreateWindow("w", w)
		f.Crash("n2")
		f.JumpBeforeHour(1)
		command := firstCommand(f, scheduledRunID(f, "w", 1))

		f.Crash("n1")
		_, err := f.TryRecover("n1", false)
		testcheck.NoError(f.T, err)
		f.Start("n1")
		f.Start("n2")

		expectRun(f, scheduledRunID(f, "w", 1), fleet.ExecutionFailed, "the fleet was restored")
		f.AwaitCommand(command)
		if n := waits.n.Load(); n != 1 {
			f.T.Errorf("the refusal was logged %d times, want once", n)
		}
		if met := f.FailpointsReached(command, "n2"); len(met) > 0 {
			f.T.Errorf("the host reached %v, want no delivery", met)
		}
	})
}

// A restore loses a run with a canary. The restored host becomes the voter, so another host would
// be the canary and the hosts would get new commands. The run must fail instead.
func TestRestoreDoesNotRepeatCanaryTask(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 2, sim.Options{}, func(f *sim.Fleet) {
		f.CreateWindow("w", sim.HourlyWindow(fleet.WindowTask{Name: "only", Canary: 1}))
		f.JumpBeforeHour(1)
		b, _ := f.Backup()
		id := scheduledRunID(f, "w", 1)
		expectRun(f, id, fleet.ExecutionSuccess, "")

		f.Crash("n1")
		f.Restore(b, "n2")

		expectRun(f, id, fleet.ExecutionFailed, "hosts may have run this task already")
		if len(f.AllRuns()) != 3 {
			f.T.Errorf("got the processes %v, want one on each of the three hosts", f.AllRuns())
		}
	})
}

// A backup is made while a command runs. After the restore, the hosts report their results again.
func TestRestoreCollectsResults(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		c := f.Client()
		id := f.Send(c)
		c.Close()
		f.Await(10*time.Minute, "both hosts accept", func() bool {
			return f.Nodes["n1"].CommittedState().Command(id).Count(fleet.InProgress) == 2
		})
		b, _ := f.Backup()
		f.AwaitCommand(id)
		time.Sleep(5 * time.Second)

		f.Crash("n1")
		f.Restore(b, "n2")
		f.Start("n1")
		f.Await(2*time.Minute, "both results return", func() bool {
			return f.Nodes["n2"].CommittedState().Command(id).Count(fleet.Success) == 2
		})
	})
}

// A restore shortens the audit trail while a client follows it. The client must get every event of
// the new trail, although it has already passed their line numbers.
func TestWatchContinuesAfterRestore(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		time.Sleep(5 * time.Second)
		var got, want []string
		put := func(names ...string) {
			for _, name := range names {
				f.CreateWindow(name, sim.HourlyWindow())
			}
			want = append(want, names...)
		}
		b, _ := f.Backup()

		f.Credential.Addresses = append(f.Credential.Addresses, f.Address("n2"))
		watcher := f.Client()
		defer watcher.Close()
		ctx, cancel := context.WithCancel(f.T.Context())
		restored := make(chan struct{})
		var watching sync.WaitGroup
		watching.Go(func() {
			err := watcher.Events(ctx, fleet.ListEventsRequest{Follow: true, On: []string{"audit"}}, func(batch *client.EventBatch) error {
				for _, e := range batch.Events {
					got = append(got, regexp.MustCompile(`\b(lost|new)\d`).FindAllString(e.Summary(), 1)...)
				}
				if len(got) == 3 {
					<-restored // the new trail grows past the watch's position
				}
				return nil
			})
			if ctx.Err() == nil {
				f.T.Errorf("the watch ended with %v, want it to continue", err)
			}
		})

		time.Sleep(time.Second)
		put("lost1", "lost2", "lost3")
		time.Sleep(time.Second)
		f.Crash("n1")
		f.Restore(b, "n2")
		put("new1", "new2", "new3", "new4")
		close(restored)
		time.Sleep(40 * time.Second)

		cancel()
		watching.Wait()
		if !slices.Equal(got, want) {
			f.T.Errorf("the watcher saw the windows %v, want %v", got, want)
		}
	})
}

// A run was due between a backup and its restore. The fleet cannot know whether it happened, and its
// record says so.
func TestRunThatARestoreLost(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		w := sim.HourlyWindow()
		w.Schedule = sim.Nightly
		f.CreateWindow("w", w)
		b, _ := f.Backup()

		f.Crash("n1")
		f.JumpTo(f.Hour(12))
		f.Restore(b, "n2")

		f.Await(2*time.Minute, "the run is recorded", func() bool { return len(f.Executions("w")) > 0 })
		if run := f.Executions("w")[0]; run.Status != fleet.ExecutionMissed || !strings.Contains(run.Reason, "it may have run") {
			f.T.Errorf("the run is %s with the reason %q, want Missed, and that it may have run", run.Status, run.Reason)
		}
	})
}
