package scheduler

// This file computes the warnings about scheduled work that "fleet status" shows. Most follow from
// the replicated state, such as the past runs of a maintenance window, so every voter can report them.
//
// The others concern jobs. A job is one thing that the leader has to do, such as starting a window or
// continuing a run. While a job keeps failing, the leader holds its error in memory as an obstacle.

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	stuckAfter   = 30 * time.Second // how long a job can keep failing without a warning
	overdueAfter = 2 * time.Minute  // how late a window can be without a warning
	maxWarnings  = 10               // per warning code
)

// checkedWindows caches expensive checks, because every status request, metrics scrape and
// watchdog check reads the warnings.
type checkedWindows struct {
	mu  sync.Mutex // guards all fields
	due dueTimes

	warnings warnings
	stale    watches // fire when the state behind the cached warnings changes
	until    int64   // fleet time at which the cache expires anyway, since a freeze can end without a change
}

// warnings holds at most maxWarnings of each code.
type warnings []fleet.Warning

func (all *warnings) add(next fleet.Warning) {
	n := 0
	for _, w := range *all {
		if w.Code == next.Code {
			n++
		}
	}
	if n < maxWarnings {
		*all = append(*all, next)
	}
}

// refresh updates the cache if necessary. It returns the warnings that follow from the state, and the
// jobs that are overdue. now is the wall clock time, and stamp is fleet time in Unix nanoseconds.
func (c *checkedWindows) refresh(fsm *raftfsm.FSM, now time.Time, stamp int64) (warnings, []job) {
	c.mu.Lock()
	defer c.mu.Unlock()

	store := fsm.Store().Snapshot()
	if c.stale.fired() || stamp >= c.until {
		c.stale = watches{
			store.WatchExecutions(),
			store.WatchDefinitions(),
			store.WatchOperators(),
			store.WatchNodes(),
			store.Abandoned(),
		}
		c.warnings = slices.Concat(windowWarnings(store.View, now), associationWarnings(store.View, stamp))
		c.until = stamp + int64(time.Minute)
	}

	if store.PausedSince() != 0 { // nothing is overdue while automation is paused
		return slices.Clone(c.warnings), nil
	}
	overdue, _ := c.due.jobs(store, now.Add(-overdueAfter))
	return slices.Clone(c.warnings), overdue
}

// windowWarnings returns the warnings that follow from past runs. Package coverage has those about future runs.
func windowWarnings(v state.View, now time.Time) (all warnings) {
	for _, d := range v.DefinitionsOfType(fleet.WindowType) {
		name, version := d.Name, d.Newest()
		if version.Removed {
			continue
		}
		if reason := repeatedSkipReason(v, d, now); reason != "" {
			all.add(warning.WindowSkipped.With(name, reason))
		}
		if v.Paused(d.Type, name) {
			continue
		}

		runs := attemptedRuns(v, name)
		if len(runs) > 0 {
			last := runs[0]
			editedSince := last.Source != version.Index
			if last.Status == fleet.ExecutionMissed && !editedSince {
				all.add(warning.WindowMissed.With(name, last.Reason))
			}
		}

		started := slices.DeleteFunc(runs, func(e *state.Execution) bool { return e.Started == 0 })
		if hosts := hostsMissedTwice(v, started); len(hosts) > 0 {
			all.add(warning.HostsMissWindow.With(fleet.FewOf(hosts), name))
		}
	}
	return all
}

// attemptedRuns returns the runs of a window that have ended and were neither skipped nor
// cancelled, newest first.
func attemptedRuns(v state.View, window string) []*state.Execution {
	runs := slices.DeleteFunc(v.ExecutionsOf(fleet.WindowType, window), func(e *state.Execution) bool {
		return e.Open() || e.Status == fleet.ExecutionSkipped || e.Status == fleet.ExecutionCancelled
	})
	slices.SortFunc(runs, newestFirst)
	return runs
}

func newestFirst(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) }

// repeatedSkipReason returns why a window skipped its last two scheduled runs, unless that has ended.
func repeatedSkipReason(v state.View, d *fleet.Definition, now time.Time) string {
	runs := slices.DeleteFunc(v.ExecutionsOf(d.Type, d.Name), func(e *state.Execution) bool {
		return !e.Scheduled() || v.SourceOf(&e.Execution) == nil // started manually, or its version of the window is gone
	})
	slices.SortFunc(runs, newestFirst)
	skippedTwice := len(runs) >= 2 && runs[0].Status == fleet.ExecutionSkipped && runs[1].Status == fleet.ExecutionSkipped
	if !skippedTwice {
		return ""
	}
	if !blocksNextRun(v, d, now) {
		return ""
	}
	return runs[0].Reason
}

// blocksNextRun reports whether a reason to skip a window's next run exists now.
func blocksNextRun(v state.View, d *fleet.Definition, now time.Time) bool {
	window, calendar, err := engine.Calendar(v, d.Newest())
	if err != nil {
		return true // a window that cannot be read cannot run either
	}
	if v.Paused(d.Type, d.Name) || len(window.Tasks) == 0 {
		return true
	}
	if engine.BlockingFreeze(v, d.Name, calendar.Next(now)) != "" {
		return true
	}

	// Runs of one window do not overlap.
	return slices.ContainsFunc(v.ExecutionsOf(d.Type, d.Name), (*state.Execution).Open)
}

// approvalWarnings reports waiting requests that have lost an approval or an approver.
func (s *Scheduler) approvalWarnings() (all warnings) {
	v := s.host.FSM().Store().Snapshot().View
	in := engine.Input{Time: s.host.Now().UnixNano(), Stamp: s.host.Stamp().UnixNano()}
	for _, e := range v.OpenExecutions() {
		if _, approvers := raftfsm.Awaited(v, &e.Execution); approvers == nil {
			continue // the run is not waiting for an approval
		}
		if err := engine.RequestProblem(v, e, in); err != nil {
			all.add(warning.ApprovalBlocked.With(e.ID[:8], err))
			continue
		}

		in.Eligible, _ = s.host.Eligible(context.Background()) // fails only while this voter stops
		const detailed = false
		for _, a := range engine.Approval(v, e, in, detailed).Answers {
			if a.Approved && a.Lapsed != "" {
				all.add(warning.ApprovalLapsed.With(e.ID[:8], a.Person, a.Lapsed))
			}
		}
	}
	return all
}

// FleetWarnings reports runs that were missed, were skipped or cannot continue.
func (s *Scheduler) FleetWarnings() []fleet.Warning {
	all, overdue := s.checked.refresh(s.host.FSM(), s.host.Now(), s.host.Stamp().UnixNano())
	stuck := s.stuckJobs(overdue)

	byName := func(a, b job) int { return cmp.Compare(a.name(), b.name()) }
	for _, j := range slices.SortedFunc(maps.Keys(stuck), byName) {
		if j.association == "" {
			all.add(stuckWarning(j, stuck[j]))
			continue
		}

		// An association that cannot run at all has its own warning, which names the cause.
		view := s.host.FSM().Store().Snapshot().View
		if !cannotRun(view, j.association, s.host.Stamp().UnixNano()) {
			all.addWaiting(j.association, stuck[j])
		}
	}
	return append(all, s.approvalWarnings()...)
}

// name returns the name of the job's window or association, or the ID of its run. A job has at most
// one of them.
func (j job) name() string { return cmp.Or(j.window, j.execution, j.association, j.parent) }

// stuckJobs returns the jobs to warn about, each with its reason.
func (s *Scheduler) stuckJobs(overdue []job) map[job]error {
	s.mu.Lock()
	defer s.mu.Unlock()

	stuck := map[job]error{}
	for j, o := range s.obstacles {
		// A new leader first gives the hosts time to report, which is not a failure.
		waitsForHosts := errors.Is(o.err, errSettling)
		if time.Since(o.since) >= stuckAfter && !waitsForHosts {
			stuck[j] = o.err
		}
	}

	// Only the leader attempts jobs, so only it knows their obstacles. A follower can still see that
	// a window has not started.
	for _, j := range overdue {
		if j.window != "" && s.obstacles[j].err == nil {
			stuck[j] = errors.New("its scheduled time has passed; run fleet status on the leader for the reason")
		}
	}
	return stuck
}

// stuckWarning describes a window that cannot start, or a run that cannot continue.
func stuckWarning(j job, reason error) fleet.Warning {
	what := "window " + j.window + " cannot start"
	if j.window == "" {
		what = "run " + j.name() + " cannot continue"
	}
	if errors.Is(reason, engine.ErrPostponed) {
		return warning.WindowPostponed.With(what, reason)
	}
	return warning.WindowStuck.With(what, reason)
}

// hostsMissedTwice returns the names of the hosts that were offline or did not start a task in both of the
// newest two runs.
func hostsMissedTwice(v state.View, runs []*state.Execution) (names []string) {
	if len(runs) < 2 {
		return nil
	}

	before := hostsMissedBy(runs[1])
	for _, id := range hostsMissedBy(runs[0]) {
		if n := v.Node(id); n != nil && slices.Contains(before, id) {
			names = append(names, v.NodeName(id))
		}
	}
	slices.Sort(names)
	return names
}

func hostsMissedBy(run *state.Execution) []fleet.NodeID {
	return slices.Concat(run.Hosts.Offline, run.Hosts.NotStarted, run.Hosts.Partial)
}
