package events

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// watched runs a Watcher on scripted observations, in virtual time.
type watched struct {
	t     *testing.T
	store *state.Store
	stop  func()

	mu       sync.Mutex // guards what follows
	silent   map[fleet.NodeID]time.Time
	warnings []Warning
	entries  []string // one per commit, such as "500 HostLost"
	refuse   bool
}

func watch(t *testing.T, hosts int, test func(w *watched)) {
	synctest.Test(t, func(t *testing.T) {
		w := &watched{t: t, store: webFleet(hosts), silent: map[fleet.NodeID]time.Time{}, stop: func() {}}
		w.elect()
		defer func() { w.stop() }()
		w.after(time.Hour)
		test(w)
	})
}

// elect starts a new leader, which remembers nothing.
func (w *watched) elect() {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		(&Watcher{
			Store: func() *state.Store { return w.store }, Observe: w.observe, Commit: w.commit,
			Stamp: time.Now, Heartbeat: 15 * time.Second, Log: slog.New(slog.DiscardHandler),
		}).Lead(ctx)
	})
	w.stop = func() { cancel(); running.Wait() }
}

func (w *watched) observe(context.Context, *state.Store) (Observation, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	offline := maps.Clone(w.silent)
	maps.DeleteFunc(offline, func(_ fleet.NodeID, last time.Time) bool { return time.Since(last) <= 45*time.Second })
	return Observation{Offline: offline, Warnings: slices.Clone(w.warnings)}, nil
}

func (w *watched) commit(_ context.Context, notes []entry.Note) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refuse {
		return fleet.Errorf(fleet.NoQuorum, "no quorum")
	}
	counts := map[string]int{}
	change(w.store, func(txn *state.Txn) {
		for _, n := range notes {
			if len(n.Value) > entry.MaxConditionValue || len(n.Condition) > entry.MaxConditionKey {
				w.t.Errorf("condition %q is too long", n.Condition)
			}
			if counts[n.Action]++; n.Value == "" {
				txn.DeleteCondition(txn.Condition(n.Condition))
			} else {
				txn.PutCondition(&state.Condition{Key: n.Condition, Value: n.Value})
			}
		}
	})
	for _, action := range slices.Sorted(maps.Keys(counts)) {
		w.entries = append(w.entries, strings.TrimSpace(fmt.Sprint(counts[action], " ", action)))
	}
	return nil
}

func (w *watched) set(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *watched) down(i int) { w.set(func() { w.silent[webID(i)] = time.Now() }) }
func (w *watched) up(i int)   { w.set(func() { delete(w.silent, webID(i)) }) }

func (w *watched) warn(warnings ...Warning) { w.set(func() { w.warnings = warnings }) }

// after waits, and compares what was committed since the last call.
func (w *watched) after(d time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.entries, want) {
		w.t.Errorf("committed %q, want %q", w.entries, want)
	}
	w.entries = nil
}

func TestHostsLostTogetherAreOneBatch(t *testing.T) {
	for offset := time.Duration(0); offset < 30*time.Second; offset += 3 * time.Second {
		watch(t, 600, func(w *watched) {
			time.Sleep(offset)
			for i := 1; i <= 500; i++ { // heartbeats are up to 18 s apart
				w.down(i)
				time.Sleep(18 * time.Second / 500)
			}
			w.after(100*time.Second, "500 HostLost")
			w.elect()
			w.after(10 * time.Minute)
			for i := 1; i <= 500; i++ {
				w.up(i)
				time.Sleep(18 * time.Second / 500)
			}
			w.after(time.Minute, "500 HostBack")
		})
	}
}

func TestContinuingLossesAreNotHeldForever(t *testing.T) {
	watch(t, 100, func(w *watched) {
		for i := 1; i <= 24; i++ {
			w.down(i)
			time.Sleep(5 * time.Second)
		}
		if w.store.Condition(lostPrefix+string(webID(1))) == nil {
			w.t.Error("the first host is not reported after two minutes")
		}
	})
}

func TestRestartsAndFlapping(t *testing.T) {
	watch(t, 1, func(w *watched) {
		cycle := func(offline time.Duration) {
			w.down(1)
			time.Sleep(offline)
			w.up(1)
			time.Sleep(3*time.Minute + 7*time.Second)
		}
		for range 10 {
			cycle(time.Minute)
		}
		w.after(0)
		for range 10 {
			cycle(3 * time.Minute)
		}
		w.after(0, "1 HostLost", "1 HostBack", "1 HostLost")
		w.elect()
		cycle(3 * time.Minute)
		w.after(time.Hour, "1 HostBack")
	})
}

func TestRemovedHostEndsSilently(t *testing.T) {
	watch(t, 1, func(w *watched) {
		w.warn(Warning{Warning: fleet.Warning{Code: "DiskFull"}, Host: webID(1)})
		w.after(2*time.Minute, "1 Warning")
		w.down(1)
		w.warn()
		w.after(time.Hour, "1 HostLost") // the warning may still apply
		change(w.store, func(txn *state.Txn) { txn.RemoveNode(&fleet.Removal{Node: *txn.Node(webID(1)), Index: 1}) })
		w.after(time.Hour, "2")
	})
}

func TestGracePeriodForNewAndRebootingHosts(t *testing.T) {
	watch(t, 2, func(w *watched) {
		change(w.store, func(txn *state.Txn) {
			joined := *txn.Node(webID(1))
			joined.Enrolled = time.Now().UnixNano()
			txn.PutNode(&joined)
			txn.PutCommand(&fleet.Command{ID: sampleCommand, Execution: sampleRun, Targets: []fleet.NodeID{webID(2)}})
			txn.PutShard(&state.Shard{Command: sampleCommand, Rows: []fleet.Invocation{{State: fleet.InProgress}}})
		})
		w.set(func() { w.silent[webID(1)], w.silent[webID(2)] = time.Time{}, time.Now().Add(-time.Minute) })
		w.after(9 * time.Minute)
		w.after(3*time.Minute, "2 HostLost")
	})
}

func TestGracePeriodInRunbookOnlyWithPatches(t *testing.T) {
	for _, installs := range []bool{false, true} {
		watch(t, 1, func(w *watched) {
			change(w.store, func(txn *state.Txn) {
				txn.PutExecution(&state.Execution{Key: sampleRun, Execution: fleet.Execution{
					ID: sampleRun, Type: fleet.RunbookType, Name: "fix", Steps: []fleet.ExecutionStep{{Command: sampleCommand, Installs: installs}},
				}})
				txn.PutCommand(&fleet.Command{ID: sampleCommand, Execution: sampleRun, Targets: []fleet.NodeID{webID(1)}})
				txn.PutShard(&state.Shard{Command: sampleCommand, Rows: []fleet.Invocation{{State: fleet.InProgress}}})
			})
			w.down(1)
			if installs {
				w.after(9 * time.Minute)
			}
			w.after(3*time.Minute, "1 HostLost")
		})
	}
}

func TestFailedCommitIsRepeated(t *testing.T) {
	watch(t, 1, func(w *watched) {
		w.set(func() { w.refuse = true })
		w.down(1)
		w.after(5 * time.Minute)
		w.set(func() { w.refuse = false })
		w.after(10*time.Second, "1 HostLost")
	})
}

func TestWarnings(t *testing.T) {
	watch(t, 1, func(w *watched) {
		broken := func(name string, n int) Warning {
			return Warning{Warning: fleet.Warning{Code: "WindowCannotRun", Message: fmt.Sprint(n, strings.Repeat("ü", 200)), Remedy: "fleet window show " + name}}
		}
		w.warn(broken("a", 0))
		time.Sleep(50 * time.Second)
		w.warn()
		w.after(time.Hour)
		for n := range 20 {
			w.warn(broken("a", n))
			time.Sleep(time.Minute)
		}
		w.after(0, "1 Warning")
		w.warn(broken("a", 0), broken("b", 0))
		w.after(2*time.Minute, "1 Warning")

		// A new leader finds it again only after some minutes.
		w.elect()
		w.warn(broken("a", 0))
		w.after(8 * time.Minute)
		w.warn(broken("a", 0), broken("b", 0))
		w.after(time.Hour)

		w.warn()
		w.after(3*time.Minute, "2 WarningCleared")
	})
}

func TestWarningThatOutlastsALostVoter(t *testing.T) {
	watch(t, 2, func(w *watched) {
		reboot := func() {
			unreachable := Warning{Warning: fleet.Warning{Code: "VotersUnreachable"}, Others: []fleet.NodeID{webID(1), webID(2)}, Secondary: true}
			w.warn(unreachable)
			w.after(50 * time.Second)
			unreachable.Secondary, unreachable.Lingers = false, true
			w.warn(unreachable)
			w.after(4 * time.Minute)
		}
		reboot()
		w.warn()
		w.after(time.Hour)

		reboot() // this time the hosts still cannot reach it
		w.after(2*time.Minute, "1 Warning")
	})
}

func TestRewordedWarningIsNotCleared(t *testing.T) {
	watch(t, 1, func(w *watched) {
		change(w.store, func(txn *state.Txn) {
			txn.PutCondition(&state.Condition{Key: "warning/BackupFailed/0123456789abcdef", Value: markRaised})
		})
		w.elect()
		w.warn(Warning{Warning: fleet.Warning{Code: "BackupFailed", Remedy: "the wording of the next"}})
		w.after(time.Hour, "1 Warning")
		w.warn()
		w.after(3*time.Minute, "2 WarningCleared")
	})
}

func TestNewLeaderClearsOneOfTwoWarnings(t *testing.T) {
	watch(t, 1, func(w *watched) {
		a, b := Warning{Warning: fleet.Warning{Code: "WindowCannotRun", Remedy: "a"}}, Warning{Warning: fleet.Warning{Code: "WindowCannotRun", Remedy: "b"}}
		w.warn(a, b)
		w.after(2*time.Minute, "2 Warning")
		w.warn(a)
		w.elect()
		w.after(time.Hour, "1 WarningCleared")
		w.warn(a, b)
		w.after(2*time.Minute, "1 Warning")
	})
}
