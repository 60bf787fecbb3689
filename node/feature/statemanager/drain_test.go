package statemanager

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// fakeScripts lists each script among the world's started documents. The script "fail" fails.
type fakeScripts struct{ w *world }

func (f fakeScripts) Run(_ context.Context, name, script string, _ ...string) error {
	f.w.guard.Lock()
	defer f.w.guard.Unlock()
	f.w.started = append(f.w.started, name)
	if script == "fail" {
		return errors.New("exit code 1")
	}
	return nil
}

func (f fakeScripts) RunAfter(ctx context.Context, script, problem string) error {
	return f.Run(ctx, strings.TrimSpace("after "+problem), script)
}

func (f fakeScripts) AwaitHealth(ctx context.Context, script, _ string, _ time.Duration) error {
	return f.Run(ctx, "health", script)
}

var workingHooks = association.Hooks{Before: "ok", After: "ok", Health: "ok"}

// yearly returns an assignment whose schedule does not start a second run during a test.
func (w *world) yearly(name string, job association.Job) association.Assignment {
	a := w.assignment(name, string(job.Document), "cron(0 0 1 7 ? *)")
	a.Job = fleet.Sum(job.Encode())
	w.with(func() { w.jobs[a.Job] = job.Encode() })
	return a
}

func (w *world) hooked(name, content string, hooks association.Hooks) association.Assignment {
	return w.yearly(name, association.Job{Document: []byte(content), Parameters: wire.StringMap{document.Hooks: hooks.Values()}})
}

// expectDrain checks the first association's status, and whether the host holds its cluster back.
func (w *world) expectDrain(status fleet.SyncStatus, reason, cluster string) {
	w.t.Helper()
	reported, err := w.drainState(w.t.Context(), nil)
	testcheck.NoError(w.t, err)
	got := "free"
	if reported.Changing || len(reported.Failures) > 0 {
		got = "held"
	}
	if row := w.Status()[0]; row.Status != string(status) || !strings.Contains(row.Reason, reason) || got != cluster {
		w.t.Errorf("got %s (%s) and %+v; want %s (%s) and a %s cluster", row.Status, row.Reason, reported, status, reason, cluster)
	}
}

func TestDrainedHostRecovers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1", association.Hooks{Before: "ok", After: "fail"}))
		w.expectStarted("a bad version", "before", "1", "after")
		w.expectDrain(fleet.SyncFailed, "still drained", "held")

		w.assign(w.hooked("app", "2", association.Hooks{}))
		w.expectStarted("a version without hooks", "2")
		w.expectDrain(fleet.SyncFailed, "no --after script", "held")

		w.with(func() { w.leaderSays = rpc.DrainBeginResponse{Wait: "web2"} })
		w.assign(w.hooked("app", "3", association.Hooks{After: "ok", Health: "fail"}))
		w.expectStarted("a drained host does not wait", "before", "3", "after", "health")
		w.expectDrain(fleet.SyncFailed, "health check failed after", "held")

		w.assign(w.hooked("app", "4 in sync", workingHooks))
		w.expectStarted("nothing to change after a failure", "health")
		w.expectDrain(fleet.SyncInSync, "", "free")

		w.assign(w.hooked("app", "5 in sync", workingHooks))
		w.expectStarted("nothing to change")
	})
}

// rollOutInSync rolls out a version that has nothing to change, and reports whether it ran its hooks.
func (w *world) rollOutInSync(hooks association.Hooks) (ranHooks bool) {
	mark := association.Mark{Name: "app", Version: 2}
	command := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Created: time.Now().UnixNano()}
	rollout := w.Rollout(w.t.Context(), command, mark.Values(), map[string][]string{document.Hooks: hooks.Values()})

	ranHooks = rollout.Hooks.Required()
	if ranHooks {
		testcheck.NoError(w.t, rollout.Hooks.Before(w.t.Context()))
	}
	outcome := runcmd.Outcome{State: fleet.Success}
	if err := rollout.Hooks.After(w.t.Context(), outcome); err != nil {
		outcome = runcmd.Outcome{State: fleet.Failed, Reason: err.Error()}
	}
	rollout.Done(outcome)

	time.Sleep(time.Minute) // the host goes back to the assigned version
	return ranHooks
}

func TestRolloutRunsHooksThatHaveNotPassed(t *testing.T) {
	inWorld(t, func(w *world) {
		expect := func(when string, hooks association.Hooks, want bool) {
			t.Helper()
			if ran := w.rollOutInSync(hooks); ran != want {
				t.Errorf("%s: the hooks ran: %t, want %t", when, ran, want)
			}
		}
		w.assign(w.hooked("app", "1 in sync", workingHooks))
		w.expectStarted("a scheduled run with nothing to change")

		expect("the first rollout", workingHooks, true)
		w.stop()
		w.start()
		expect("the same hooks after a restart", workingHooks, false)

		failing := association.Hooks{Before: "ok", After: "fail"}
		expect("other hooks", failing, true)
		w.expectDrain(fleet.SyncInSync, "", "free")
		expect("a retry after going back", failing, true)
		expect("the hooks that passed while going back", workingHooks, false)
	})
}

func TestUnhealthyHostIsNotInSync(t *testing.T) {
	inWorld(t, func(w *world) {
		unhealthy := association.Hooks{Before: "ok", After: "ok", Health: "fail"}
		w.assign(w.hooked("app", "1 in sync", unhealthy))
		w.expectStarted("nothing to change")

		expectRefusal := func() {
			mark := association.Mark{Name: "app", Version: 2}
			command := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Created: time.Now().UnixNano()}
			rollout := w.Rollout(w.t.Context(), command, mark.Values(), map[string][]string{document.Hooks: unhealthy.Values()})
			err := rollout.Hooks.Before(w.t.Context())
			if err == nil || !strings.Contains(err.Error(), "FLEET_PATCH_PHASE=before") {
				w.t.Fatalf("got %v, want a refusal that names the remedy", err)
			}

			refused := runcmd.Outcome{State: fleet.Failed, Reason: err.Error()}
			testcheck.NoError(w.t, rollout.Hooks.After(w.t.Context(), refused))
			rollout.Done(refused)
		}

		// A retry must not get past a script that protects the cluster.
		for range 2 {
			expectRefusal()
			time.Sleep(time.Minute)
			w.expectStarted("a refused change, and the return to the active version", "health", "health")
			w.expectDrain(fleet.SyncFailed, "health check still fails", "free")
		}

		w.assign(w.hooked("app", "3 in sync", workingHooks))
		w.expectStarted("once the host is healthy", "health")
		w.expectDrain(fleet.SyncInSync, "", "free")
	})
}

func TestDrainWaitsForItsTurn(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.leaderSays = rpc.DrainBeginResponse{Wait: "web2", Broken: true} })
		w.assign(w.hooked("app", "1", workingHooks))
		time.Sleep(brokenTime)
		w.expectDrain(fleet.SyncUnknown, "gave up waiting for web2", "free")

		w.with(func() { w.leaderSays.Broken = false })
		time.Sleep(2 * retryAfter)
		w.assign(w.hooked("app", "2", workingHooks))
		w.expectStarted("while another member changes")

		w.with(func() { w.leaderSays.Wait = "" })
		time.Sleep(time.Minute)
		w.expectStarted("in its turn, only the current version", "before", "2", "after", "health")
	})
}

func TestDrainsDoNotOverlapAcrossARestart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.with(func() { w.takes = 2 * time.Minute })
		first := w.hooked("app", "1", workingHooks)
		w.assign(first)
		w.stop()
		w.start()
		w.assign(first, w.hooked("cache", "2", workingHooks))
		time.Sleep(10 * time.Minute)
		w.expectStarted("two associations", "before", "1", "after", "health", "before", "2", "after", "health")
	})
}

// The agent has died during a change, whose run cannot continue.
func TestHoldAfterACrash(t *testing.T) {
	for name, c := range map[string]struct {
		rollout bool
		scripts []string
	}{
		"a scheduled run returns the host": {scripts: []string{"after the change was interrupted"}},
		"a rollout keeps it out":           {rollout: true},
	} {
		inWorld(t, func(w *world) {
			lost := run{AssociationRun: fleet.AssociationRun{CommandId: "lost", Rollout: c.rollout, Started: 1, Ended: 2}}
			testcheck.NoError(w.t, w.store("app", lost))
			w.stop()
			testcheck.NoError(w.t, w.storeDrain("app", drainNote{Run: "lost", Drained: true}))
			testcheck.NoError(w.t, w.holds.Adopt(w.t.Context(), *newHold("app", "lost", workingHooks)))
			w.start()
			time.Sleep(10 * abandonedPoll)

			w.expectStarted(name, c.scripts...)
			if d := w.drainOf("app"); d.Drained != c.rollout || w.holds.Any() != c.rollout || d.Failure == "" {
				w.t.Errorf("%s: got %+v", name, d)
			}
		})
	}
}

// Release 0.6.0 has left the host drained. The association takes a hold, until a person releases the host.
func TestDrainOfPreviousReleaseBecomesAHold(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1 in sync", workingHooks))
		w.stop()
		w.records["app"].HasHolds = false
		testcheck.NoError(w.t, w.storeDrain("app", drainNote{Drained: true, DrainedAgain: true, Failure: "sick"}))

		w.start()

		hold, err := w.holdOf("app")
		if err != nil || hold == nil || !hold.Sick || hold.After.Text != workingHooks.After {
			w.t.Fatalf("got %+v and %v, want a sick hold with the association's scripts", hold, err)
		}
		testcheck.NoError(w.t, w.holds.Forget(w.t.Context(), func(*drain.Hold) bool { return true }))
		w.followHolds(w.t.Context())
		w.expectDrain(fleet.SyncInSync, "", "free")
	})
}

func TestRunsAgainWhenListedHostsChange(t *testing.T) {
	listing := func(name string) association.Job {
		return association.Job{Document: []byte("1"), Groups: []hosttemplate.Group{{Members: []hosttemplate.Member{{Name: name}}}}}
	}
	inWorld(t, func(w *world) {
		w.assign(w.yearly("lb", listing("app1")))
		w.stop()
		w.start()
		w.assign(w.yearly("lb", listing("app1")))
		w.expectStarted("with the same hosts", "1")

		w.assign(w.yearly("lb", listing("app2")))
		w.expectStarted("with another host", "1")
	})
}

// rollOutChange rolls out a version that changes the host, and whose health script is healthAfter once it has.
func (w *world) rollOutChange(healthAfter string) error {
	mark := association.Mark{Name: "app", Version: 2}
	command := &ticket.Ticket{Command: fleet.CommandID(fleet.RandomID()), Created: time.Now().UnixNano()}
	rollout := w.Rollout(w.t.Context(), command, mark.Values(), map[string][]string{document.Hooks: workingHooks.Values()})
	testcheck.NoError(w.t, rollout.Hooks.Before(w.t.Context()))

	rollout.Hooks.(*hookedRun).hooks.Health = healthAfter
	outcome := runcmd.Outcome{State: fleet.Success}
	err := rollout.Hooks.After(w.t.Context(), outcome)
	if err != nil {
		outcome = runcmd.Outcome{State: fleet.Failed, Reason: err.Error()}
	}
	rollout.Done(outcome)

	time.Sleep(time.Minute) // the host goes back to the assigned version
	return err
}

var failingHealth = association.Hooks{Before: "ok", After: "ok", Health: "fail"}

// A rollout makes a healthy host unhealthy. The host is drained again, and stays so until a run finds it healthy.
func TestRolloutDrainsUnhealthyHostAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1 in sync", failingHealth))
		w.expectStarted("nothing to change")

		if err := w.rollOutChange("fail"); err == nil || !strings.Contains(err.Error(), "health check failed after") {
			t.Errorf("the rollout returned %v, want a failed health check", err)
		}
		w.expectStarted("the rollout, and going back without a recovery",
			"health", "before", "after", "health", "before", "health", "after", "health", "before")
		w.expectDrain(fleet.SyncFailed, "still drained", "held")

		w.stop()
		w.start()
		w.assign(w.hooked("app", "3", workingHooks))
		w.expectStarted("a version that repairs the host", "before", "3", "health", "after", "health")
		w.expectDrain(fleet.SyncInSync, "", "free")
	})
}

// Scheduled runs can fail on all hosts at once, as when their database is down. They leave the hosts in service.
func TestScheduledRunDoesNotDrainAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.assign(w.hooked("app", "1", workingHooks))
		w.expectStarted("a healthy host", "before", "1", "after", "health")

		w.assign(w.hooked("app", "2", failingHealth))
		w.expectStarted("a correction of drift", "before", "2", "after", "health")
		w.assign(w.hooked("app", "3 in sync", failingHealth))
		w.expectStarted("the next run", "health")
	})
}
