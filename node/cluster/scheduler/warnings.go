package scheduler

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

const (
	stuckAfter   = 30 * time.Second
	overdueAfter = 2 * time.Minute
	maxWarnings  = 10 // per warning code
)

// checkedWindows caches expensive checks, because every status request, metrics scrape and
// watchdog check reads the warnings.
type checkedWindows struct {
	mu  sync.Mutex // guards all fields
	due dueTimes

	problems      map[string]error // by window
	associations  map[string]error // problems by association name
	runbooks      warnings
	problemsStale watches

	warnings      warnings
	warningsStale watches
	ownersUntil   int64 // the stamp at which the first owner expires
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

// check returns the warnings that follow from the state, and the jobs that were due well before now.
func (c *checkedWindows) check(fsm *raftfsm.FSM, now time.Time, stamp int64) (warnings, []job) {
	c.mu.Lock()
	defer c.mu.Unlock()
	store := fsm.Store().Snapshot()
	if c.problemsStale.fired() || stamp >= c.ownersUntil {
		c.problemsStale = watches{store.WatchDefinitions(), store.WatchOperators(), store.WatchRoles(), store.WatchNodes(), store.WatchTrust(), store.Abandoned()}
		c.findProblems(store.View, stamp)
		c.warningsStale = nil
	}
	if c.warningsStale.fired() {
		c.warnings, c.warningsStale = windowWarnings(store.View, c.problems), watches{store.WatchExecutions()}
		c.warnings = slices.Concat(c.warnings, associationWarnings(store.View, c.associations), c.runbooks)
	}
	if store.PausedSince() != 0 {
		return slices.Clone(c.warnings), nil
	}
	overdue, _ := c.due.jobs(store, now.Add(-overdueAfter))
	return slices.Clone(c.warnings), overdue
}

func (c *checkedWindows) findProblems(v state.View, stamp int64) {
	c.problems, c.associations, c.ownersUntil = map[string]error{}, map[string]error{}, math.MaxInt64
	for _, d := range slices.Concat(v.Definitions(fleet.WindowType, "", "", 0), v.Definitions(fleet.AssociationType, "", "", 0)) {
		switch {
		case d.Newest().Removed || v.Paused(d.Type, d.Name):
			continue
		case d.Type == fleet.WindowType:
			c.problems[d.Name] = derive.Problem(v, d.Newest(), stamp)
		default:
			c.associations[d.Name] = derive.AssociationProblem(v, d.Newest(), stamp)
		}
		if owner, err := v.ActiveOwner(d.Newest(), stamp); err == nil && owner.Until != 0 {
			c.ownersUntil = min(c.ownersUntil, owner.Until)
		}
	}
	c.runbooks = nil
	for name, version := range derive.OwnedRunbooks(v) {
		if err := derive.RunbookProblem(v, name, version, stamp); err != nil {
			c.runbooks.add(warning.RunbookCannotRun.With(name, err))
		} else if owner, _ := v.ActiveOwner(version, stamp); owner.Until != 0 {
			c.ownersUntil = min(c.ownersUntil, owner.Until)
		}
	}
}

// windowWarnings returns the warnings about the windows that problems lists.
func windowWarnings(v state.View, problems map[string]error) (all warnings) {
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		version := v.Window(name)
		if version == nil {
			continue // removed just now: the store closes its watches after it commits
		}
		if err := problems[name]; err != nil {
			all.add(warning.WindowCannotRun.With(name, err))
		}
		runs := slices.DeleteFunc(v.ExecutionsOf(fleet.WindowType, name), func(e *state.Execution) bool {
			return e.Open() || e.Status == fleet.ExecutionSkipped || e.Status == fleet.ExecutionCancelled
		})
		slices.SortFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
		if len(runs) > 0 && runs[0].Status == fleet.ExecutionMissed && runs[0].Source == version.Index {
			all.add(warning.WindowMissed.With(name, runs[0].Reason))
		}
		if hosts := missing(v, slices.DeleteFunc(runs, func(e *state.Execution) bool { return e.Started == 0 })); len(hosts) > 0 {
			all.add(warning.HostsMissWindow.With(fleet.FewOf(hosts), name))
		}
	}
	return all
}

// FleetWarnings reports windows that cannot run or were missed, and hosts that keep missing one.
func (s *Scheduler) FleetWarnings() []fleet.Warning {
	all, overdue := s.checked.check(s.host.FSM(), s.host.Now(), s.host.Stamp().UnixNano())
	s.mu.Lock()
	obstacles := maps.Clone(s.obstacles)
	s.mu.Unlock()
	maps.DeleteFunc(obstacles, func(_ job, o obstacle) bool { return time.Since(o.since) < stuckAfter || errors.Is(o.err, errSettling) })
	for _, j := range overdue { // only the leader knows the reason
		if j.window != "" && obstacles[j].err == nil {
			obstacles[j] = obstacle{err: errors.New("its scheduled time has passed; run fleet status on the leader for the reason")}
		}
	}
	for _, j := range slices.SortedFunc(maps.Keys(obstacles), func(a, b job) int {
		return cmp.Compare(a.window+a.execution+a.association+a.parent, b.window+b.execution+b.association+b.parent)
	}) {
		if j.association != "" {
			all.addWaiting(j.association, obstacles[j].err)
			continue
		}
		what := "window " + j.window + " cannot start"
		if j.window == "" {
			what = "run " + j.execution + j.parent + " cannot continue"
		}
		kind := warning.WindowStuck
		if errors.Is(obstacles[j].err, derive.ErrPostponed) {
			kind = warning.WindowPostponed
		}
		all.add(kind.With(what, obstacles[j].err))
	}
	return all
}

// missing returns the names of the hosts that were offline or did not start a task in both of the
// newest two runs.
func missing(v state.View, runs []*state.Execution) (names []string) {
	if len(runs) < 2 {
		return nil
	}
	before := slices.Concat(runs[1].Hosts.Offline, runs[1].Hosts.NotStarted, runs[1].Hosts.Partial)
	for _, id := range slices.Concat(runs[0].Hosts.Offline, runs[0].Hosts.NotStarted, runs[0].Hosts.Partial) {
		if n := v.Node(id); n != nil && slices.Contains(before, id) {
			names = append(names, v.NodeName(id))
		}
	}
	slices.Sort(names)
	return names
}
