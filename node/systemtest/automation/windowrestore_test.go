package node

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"fleet/node/api/client"
	"fleet/node/cluster/backup"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/backups"
)

// backup writes a backup file, and reads it back.
func (f *windowFleet) backup() (*backup.Backup, *backups.Info) {
	f.t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		f.t.Fatal(err)
	}
	c, path := f.client(), filepath.Join(f.t.TempDir(), "backup")
	defer c.Close()
	info, err := backups.Create(f.t.Context(), c, f.cred, path, backups.Extras{}, []age.Recipient{key.Recipient()}, f.now())
	if err != nil {
		f.t.Fatal(err)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		f.t.Fatal(err)
	}
	b, err := backup.Read(bytes.NewReader(file), key)
	if err != nil {
		f.t.Fatal(err)
	}
	return b, info
}

// restore restores a backup on a host, after the voters were lost.
func (f *windowFleet) restore(b *backup.Backup, on string) {
	f.t.Helper()
	f.restoreWith(on, enrollment.RestoreOptions{Backup: b}, false)
}

func (f *windowFleet) restoreWith(on string, o enrollment.RestoreOptions, pause bool) {
	f.t.Helper()
	f.crash(on)
	o.File, o.Root = f.rootKey()
	o.DataDir, o.Now, o.Dial = f.data(on), f.clock(on), f.hosts[on].DialContext
	o.Confirm = func(r *enrollment.Recoverable) error { r.AutomationPaused = pause; return nil }
	if _, err := enrollment.RestoreFleet(f.t.Context(), o); err != nil {
		f.t.Fatal(err)
	}
	f.cred.Addresses = []string{f.addr(on)}
	f.start(on)
}

// changeVoters signs and applies a change of the quorum.
func (f *windowFleet) changeVoters(plan func(*client.Client) *fleet.ChangeQuorumRequest) {
	f.t.Helper()
	c := f.client()
	defer c.Close()
	f.mustChange(c, plan(c))
}

// TestWindowsAfterRestore restores a backup that is older than what the hosts have run. The
// backup also holds a run of a removed window that a former voter signed.
func TestWindowsAfterRestore(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for _, when := range []string{"before a run", "during a run"} {
		t.Run(when, func(t *testing.T) {
			withWindows(t, 1, 3, simulationOptions{}, func(f *windowFleet) {
				t := f.t
				f.put("removed", hourlyWindow(fleet.WindowTask{Name: "only"}))
				var started fleet.SignalExecutionResult
				f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "removed"}, &started)
				f.expectOnEveryHost(started.ExecutionId)
				f.remove(fleet.WindowType, "removed")
				f.cred.Addresses = append(f.cred.Addresses, f.addr("n2"))
				f.changeVoters(func(c *client.Client) *fleet.ChangeQuorumRequest { return f.replaceVoter(c, "n1", "n2", false) })
				f.wait(time.Minute, "n2 is the voter", f.votes("n2"))
				history := f.history("removed")

				w := hourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "1"}, fleet.WindowTask{Name: "second"})
				w.Targets[0].ExcludeIds = []fleet.NodeID{f.id("n2")}
				f.put("w", w)
				f.define(fleet.FreezeType, client.Change{
					DefineItem: fleet.DefineItem{Name: "later"}, Content: []byte(`{"Periods":[{"From":"2001-01-01T00:00:00Z","Until":"2001-01-02T00:00:00Z"}]}`),
				})
				f.approach(1)
				id := f.runID("w", 1)
				if when == "during a run" {
					command := f.firstCommand(id)
					f.until("two hosts start", func() bool { return f.begun(command) == 2 })
				}
				b, info := f.backup()
				if info.Windows != 1 || info.Freezes != 1 {
					t.Errorf("the backup counts %d windows and %d freezes, want one of each", info.Windows, info.Freezes)
				}
				f.expect(id, fleet.ExecutionSuccess, "")
				processes := f.checkNothingElseRan()

				f.crash("n2")
				f.restore(b, "n3")
				if when == "during a run" {
					run := f.awaitRecord(id, func(e *fleet.Execution) bool { return !e.Open() })
					if run.Status != fleet.ExecutionFailed || !strings.Contains(run.Reason, "the fleet was restored") || run.Hosts.Failed == 0 {
						t.Errorf("the interrupted run: %+v", run)
					}
					t.Logf("%s: %s", run.Status, run.Reason)
				} else {
					f.expectOnEveryHost(id) // the hosts answer from their journals
				}
				if got := f.history("removed"); !reflect.DeepEqual(got, history) {
					t.Errorf("history after the restore: %+v, want %+v", got, history)
				}
				f.approach(2)
				f.expectOnEveryHost(f.runID("w", 2))
				f.mu.Lock()
				total := 0
				for _, n := range f.runs {
					total += n
				}
				f.mu.Unlock()
				if want := processes + 2*len(f.nodes); total != want {
					t.Errorf("%d processes ran, want %d", total, want)
				}
				f.backup() // the restored state passes verification too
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

// TestVotersChangeDuringARun: a run continues only if k of the present voters signed its record.
func TestVotersChangeDuringARun(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withWindows(t, 1, 3, simulationOptions{}, func(f *windowFleet) {
		f.setRunTime(10 * time.Second)
		f.put("w", hourlyWindow(fleet.WindowTask{Name: "first", MaxConcurrency: "2"}, fleet.WindowTask{Name: "second"}))
		during := func(plan func(*client.Client, string) *fleet.ChangeQuorumRequest) string {
			var started fleet.SignalExecutionResult
			f.call("SignalExecution", fleet.SignalExecutionRequest{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"}, &started)
			command := f.firstCommand(started.ExecutionId)
			f.until("two hosts start", func() bool { return f.begun(command) == 2 })
			f.changeVoters(func(c *client.Client) *fleet.ChangeQuorumRequest { return plan(c, started.ExecutionId) })
			return started.ExecutionId
		}
		expectFailure := func(id string) {
			run := f.awaitRecord(id, func(e *fleet.Execution) bool { return !e.Open() })
			f.await(run.Steps[0].CommandId)
			if run.Status != fleet.ExecutionFailed || run.Hosts.Failed == 0 || f.begun(run.Steps[0].CommandId) != 2 || run.Steps[1].CommandId != "" {
				f.t.Errorf("%d hosts started: %+v", f.begun(run.Steps[0].CommandId), run)
			}
		}
		expectFailure(during(func(c *client.Client, _ string) *fleet.ChangeQuorumRequest { return f.votersRequest(c, 3) }))

		var bystander string
		f.expectOnEveryHost(during(func(c *client.Client, id string) *fleet.ChangeQuorumRequest {
			store := f.nodes["n1"].voter.Load().Store()
			signatures := store.Execution(id).Signatures
			for _, v := range store.Trust().Voters {
				if v.Key.ID() != signatures[0].Key && v.Key.ID() != signatures[1].Key {
					bystander = store.NodeName(v.Node)
				}
			}
			return f.replaceVoter(c, bystander, "n4", false)
		}))

		expectFailure(during(func(c *client.Client, _ string) *fleet.ChangeQuorumRequest {
			return f.replaceVoter(c, f.awaitLeader(""), bystander, false)
		}))
		f.approach(1)
		f.expectOnEveryHost(f.runID("w", 1))
		f.checkNothingElseRan()
		f.backup()
	})
}

// TestRefusedTicketIsLoggedOnce recovers a fleet during an installation that a host has not received.
// The command stays open until it expires, and gets no ticket.
func TestRefusedTicketIsLoggedOnce(t *testing.T) {
	t.Parallel()
	waits := &lineCounter{text: "command delivery delayed"}
	o := simulationOptions{config: func(_ string, c *Config) { c.Logger = slog.New(slog.NewTextHandler(waits, nil)) }}
	withWindows(t, 1, 1, o, func(f *windowFleet) {
		w := hourlyWindow(fleet.WindowTask{Name: "only", DeliverWithin: "1m", MaxConcurrency: fleet.Unlimited, MaxErrors: fleet.Unlimited})
		w.Tasks[0].Script, w.Tasks[0].Patch = "", fleet.PatchInstall
		w.Targets = []fleet.WindowTarget{{InstanceIds: []fleet.NodeID{f.id("n2")}}}
		f.put("w", w)
		f.crash("n2")
		f.approach(1)
		command := f.firstCommand(f.runID("w", 1))
		f.crash("n1")
		if _, err := f.recover("n1", false); err != nil {
			f.t.Fatal(err)
		}
		f.start("n1")
		f.start("n2")
		f.expect(f.runID("w", 1), fleet.ExecutionFailed, "the fleet was restored")
		f.await(command)
		if n := waits.n.Load(); n != 1 {
			f.t.Errorf("the refusal was logged %d times, want once", n)
		}
		if met := f.reached(command, "n2"); len(met) > 0 {
			f.t.Errorf("the host received the command: %v", met)
		}
	})
}

// The restored host becomes the voter, so another host would be the canary.
func TestRestoreDoesNotRepeatCanaryTask(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 2, simulationOptions{}, func(f *windowFleet) {
		f.put("w", hourlyWindow(fleet.WindowTask{Name: "only", Canary: 1}))
		f.approach(1)
		b, _ := f.backup()
		id := f.runID("w", 1)
		f.expect(id, fleet.ExecutionSuccess, "")
		f.crash("n1")
		f.restore(b, "n2")
		f.expect(id, fleet.ExecutionFailed, "hosts may have run this task already")
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.runs) != 3 {
			f.t.Errorf("the three hosts ran %v", f.runs)
		}
	})
}

func TestRestoreCollectsResults(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		c := f.client()
		id := f.mustSend(c)
		c.Close()
		f.until("both hosts accept", func() bool { return f.nodes["n1"].CommittedState().Command(id).Count(fleet.InProgress) == 2 })
		b, _ := f.backup()
		f.await(id)
		time.Sleep(5 * time.Second)
		f.crash("n1")
		f.restore(b, "n2")
		f.start("n1")
		f.wait(2*time.Minute, "both results return", func() bool { return f.nodes["n2"].CommittedState().Command(id).Count(fleet.Success) == 2 })
	})
}

func TestWatchContinuesAfterRestore(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		time.Sleep(5 * time.Second)
		var got, want []string
		put := func(names ...string) {
			for _, name := range names {
				f.put(name, hourlyWindow())
			}
			want = append(want, names...)
		}
		b, _ := f.backup()
		f.cred.Addresses = append(f.cred.Addresses, f.addr("n2"))
		watcher := f.client()
		defer watcher.Close()
		ctx, cancel := context.WithCancel(f.t.Context())
		restored := make(chan struct{})
		var watching sync.WaitGroup
		watching.Go(func() {
			if err := watcher.Events(ctx, fleet.ListEventsRequest{Follow: true, On: []string{"audit"}}, func(batch *client.EventBatch) error {
				for _, e := range batch.Events {
					got = append(got, regexp.MustCompile(`\b(lost|new)\d`).FindAllString(e.Summary(), 1)...)
				}
				if len(got) == 3 {
					<-restored // the new trail grows past the watch's position
				}
				return nil
			}); ctx.Err() == nil {
				f.t.Errorf("the watch ended: %v", err)
			}
		})
		time.Sleep(time.Second)
		put("lost1", "lost2", "lost3")
		time.Sleep(time.Second)
		f.crash("n1")
		f.restore(b, "n2")
		put("new1", "new2", "new3", "new4")
		close(restored)
		time.Sleep(40 * time.Second)
		cancel()
		if watching.Wait(); !slices.Equal(got, want) {
			f.t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestRunThatARestoreLost(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		w := hourlyWindow()
		w.Schedule = nightly
		f.put("w", w)
		b, _ := f.backup()
		f.crash("n1")
		f.jumpTo(f.hour(12))
		f.restore(b, "n2")
		f.wait(2*time.Minute, "the run is recorded", func() bool { return len(f.history("w")) > 0 })
		if run := f.history("w")[0]; run.Status != fleet.ExecutionMissed || !strings.Contains(run.Reason, "it may have run") {
			f.t.Errorf("the run is %s: %s", run.Status, run.Reason)
		}
	})
}
