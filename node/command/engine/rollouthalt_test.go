package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loseCanary starts a rollout whose canary goes offline during its run.
func (w *world) loseCanary() {
	w.associate("ada", desired{})
	w.report(fleet.Staged, "a")
	w.releaseStaged()
	w.report(fleet.InProgress, "a")

	w.offline = "a"
	w.tick(0)
	w.want(canaryRuns)
}

// A rollout that was replaced or paused does not wait for a host that went offline during its run, because
// that would block the next rollout.
func TestHaltedRolloutLeavesOfflineHosts(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"a newer version starts": func(w *world) {
			w.loseCanary()
			w.associate("ada", desired{Script: "date"})
			w.want("InProgress: apply[b] InProgress")
			w.wantKept("")
		},
		"pause and resume": func(w *world) {
			w.loseCanary()
			w.pause()
			w.resume()
			w.want("InProgress: apply[b] InProgress")
		},
		"an online host is awaited": func(w *world) {
			w.loseCanary()
			w.offline = ""
			w.associate("ada", desired{Script: "date"})
			w.want(canaryRuns)
		},
	})
}

// rejectAfterCanary has the first host after the canary reject a rollout. It returns how many hosts
// still wait for their turn.
func (w *world) rejectAfterCanary(maxErrors string) (waiting int) {
	w.associate("ada", desired{MaxErrors: maxErrors})
	w.succeed()

	c := w.command()
	for _, row := range w.view().Invocations(c.ID) {
		if row.State != fleet.Staged {
			w.report(fleet.Undeliverable, w.view().NodeName(c.Targets[row.Index]))
			break
		}
	}
	return w.command().Count(fleet.Staged, fleet.Pending)
}

// A host that rejects a rollout counts against MaxErrors, so the others do not start beyond that limit.
func TestRejectionHaltsRollout(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"no failure is tolerated": func(w *world) {
			if waiting := w.rejectAfterCanary("0"); waiting > 0 {
				w.t.Fatalf("%d hosts will still start, want 0", waiting)
			}

			w.expire(5 * time.Minute)
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "a host rejected it")
			w.wantKept("")
			w.wantIdle()
		},
		"one is tolerated": func(w *world) {
			if w.rejectAfterCanary("1") == 0 {
				w.t.Error("no host is waiting, want the rollout to continue")
			}
		},
	})
}

// loseFirstHost starts a rollout in fleet.ModeSSM. The host "a" goes offline during its run.
func (w *world) loseFirstHost(schedule, concurrency string) {
	w.associate("ada", desired{Mode: fleet.ModeSSM, Schedule: schedule, MaxConcurrency: concurrency})

	if c := w.command(); c.Staged() {
		w.report(fleet.Staged, "abcv")
		index, _ := state.TargetIndex(c, nodeID("a"))
		w.must(&entry.Release{Stamp: w.stamp(), Command: c.ID, Attempt: 1, Indexes: []uint32{index}})
	}
	w.report(fleet.InProgress, "a")
	w.offline = "a"
}

// releaseStaged gives all waiting hosts their turn.
func (w *world) releaseStaged() {
	c := w.command()
	release := &entry.Release{Stamp: w.stamp(), Command: c.ID, Attempt: 1}
	for _, row := range w.view().Invocations(c.ID) {
		if row.State == fleet.Staged {
			release.Indexes = append(release.Indexes, row.Index)
		}
	}
	w.must(release)
}

// confirmCancellations has the hosts that were canceled before their turn report that, and ticks.
func (w *world) confirmCancellations() {
	c := w.command()
	for _, row := range w.view().Invocations(c.ID) {
		if row.State == fleet.CancelPending {
			result := fleet.Invocation{Index: row.Index, State: fleet.Cancelled, Ended: w.stamp()}
			w.must(&entry.Results{Stamp: w.stamp(), Command: c.ID, Attempt: 1, Rows: []fleet.Invocation{result}})
		}
	}
	w.tick(0)
}

// A host that goes offline during its run would keep the rollout open, and block every scheduled run after
// it. The rollout is halted when the next is due, unless other hosts are still running.
func TestLostHostDoesNotStopSchedule(t *testing.T) {
	const running, failed = "InProgress: apply[abcv] InProgress", "Failed: apply[abcv] Failed"
	scenarios(t, map[string]func(*world){
		"the other hosts have finished": func(w *world) {
			w.loseFirstHost("rate(30 minutes)", "100%")
			w.report(fleet.Success, "bcv")
			w.tick(29 * time.Minute)
			w.want(running)

			w.tick(time.Minute)
			w.want(failed, "went offline")
			w.wantHosts(fleet.HostCounts{Succeeded: 3, Failed: 1})
			w.tick(30 * time.Minute)
			w.want(running)
		},
		"the other hosts wait for their turn": func(w *world) {
			w.loseFirstHost("rate(1 minute)", "1")
			w.tick(9 * time.Minute)
			w.want(running)

			w.tick(time.Minute)
			w.confirmCancellations()
			w.want(failed, "went offline")
			w.wantHosts(fleet.HostCounts{NotStarted: 3, Failed: 1})
			w.tick(time.Minute)
			w.want(running)
		},
		"the other hosts are running": func(w *world) {
			w.loseFirstHost("rate(1 minute)", "100%")
			w.releaseStaged()
			w.report(fleet.InProgress, "abcv")
			w.tick(30 * time.Minute)
			if w.execution().Halted {
				w.t.Error("the rollout was halted, want it to wait for the running hosts")
			}
		},
		"the host is back": func(w *world) {
			w.loseFirstHost("rate(1 minute)", "1")
			w.offline = ""
			w.tick(30 * time.Minute)
			w.want(running)
		},
		"there is no schedule": func(w *world) {
			w.loseFirstHost(fleet.ScheduleOnce, "1")
			w.tick(30 * time.Minute)
			w.want(running)
		},
	})
}
