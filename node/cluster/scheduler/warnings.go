package scheduler

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/command/derive"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// Codes of the scheduler's warnings.
const (
	WarnHostsMissWindow = "HostsMissWindow"
	WarnWindowMissed    = "WindowMissed"
	WarnWindowBroken    = "WindowCannotRun"
	WarnWindowStuck     = "WindowStuck"
)

const (
	stuckAfter   = 30 * time.Second
	overdueAfter = 2 * time.Minute
	maxWarnings  = 10 // of each code

	recheckAfter = time.Hour
)

// checkedWindows caches what is slow to find out: every status request, metrics scrape and
// watchdog check asks for the warnings.
type checkedWindows struct {
	mu       sync.Mutex // guards all fields
	due      dueTimes
	problems map[string]error  // by window
	stale    []<-chan struct{} // one is closed when problems may have changed
	at       time.Time         // monotonic
}

// check returns why windows cannot run, and the jobs that were due well before now.
func (c *checkedWindows) check(store *state.Store, now time.Time, stamp int64) (map[string]error, []job) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.due == nil {
		c.due = dueTimes{}
	}
	if time.Since(c.at) > recheckAfter || slices.ContainsFunc(c.stale, isClosed) {
		c.stale = []<-chan struct{}{store.WatchDefinitions(), store.WatchOperators(), store.WatchNodes(), store.Abandoned()}
		c.problems, c.at = map[string]error{}, time.Now()
	}
	problems := map[string]error{}
	for _, d := range store.Definitions(fleet.WindowType, "", "", 0) {
		if d.Newest().Removed {
			continue
		}
		_, err := store.ActiveOwner(d.Newest(), stamp) // an owner expires without a change of state
		if _, known := c.problems[d.Name]; !known && err == nil {
			c.problems[d.Name] = derive.Problem(store.View, d.Newest(), stamp)
		}
		if err = cmp.Or(err, c.problems[d.Name]); err != nil {
			problems[d.Name] = err
		}
	}
	overdue, _ := c.due.jobs(store.View, now.Add(-overdueAfter))
	return problems, overdue
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// FleetWarnings reports windows that cannot run or were missed, and hosts that keep missing one.
func (s *Scheduler) FleetWarnings() (all []fleet.Warning) {
	store, counts := s.host.FSM().Store().Snapshot(), map[string]int{}
	v := store.View
	problems, overdue := s.checked.check(store, s.host.Now(), s.host.Stamp().UnixNano())
	warn := func(code, remedy, format string, args ...any) {
		if counts[code]++; counts[code] <= maxWarnings {
			all = append(all, fleet.Warning{Code: code, Message: fmt.Sprintf(format, args...), Remedy: remedy})
		}
	}
	for _, d := range v.Definitions(fleet.WindowType, "", "", 0) {
		if d.Newest().Removed || v.Paused(d.Name) {
			continue
		}
		if err := problems[d.Name]; err != nil {
			warn(WarnWindowBroken, "fleet window show "+d.Name, "window %s cannot run: %v", d.Name, err)
		}
		runs := slices.DeleteFunc(v.ExecutionsOf(fleet.WindowType, d.Name), func(e *state.Execution) bool {
			return e.Open() || e.Status == fleet.ExecutionSkipped || e.Status == fleet.ExecutionCancelled
		})
		slices.SortFunc(runs, func(a, b *state.Execution) int { return cmp.Compare(b.Created, a.Created) })
		if len(runs) > 0 && runs[0].Status == fleet.ExecutionMissed && runs[0].Source == d.Newest().Index {
			warn(WarnWindowMissed, "run it now with: fleet window run "+d.Name, "window %s missed its last run: %s", d.Name, runs[0].Reason)
		}
		if hosts := missing(v, slices.DeleteFunc(runs, func(e *state.Execution) bool { return e.Started == 0 })); len(hosts) > 0 {
			warn(WarnHostsMissWindow, "fleet window history "+d.Name, "%s missed the last two runs of window %s", fleet.FewOf(hosts), d.Name)
		}
	}
	s.mu.Lock()
	obstacles := maps.Clone(s.obstacles)
	s.mu.Unlock()
	maps.DeleteFunc(obstacles, func(_ job, o obstacle) bool { return time.Since(o.since) < stuckAfter || errors.Is(o.err, errSettling) })
	for _, j := range overdue { // only the leader knows the reason
		if j.window != "" && obstacles[j].err == nil {
			obstacles[j] = obstacle{err: errors.New("its scheduled time has passed; run fleet status on the leader for the reason")}
		}
	}
	for _, j := range slices.SortedFunc(maps.Keys(obstacles), func(a, b job) int { return cmp.Compare(a.window+a.execution, b.window+b.execution) }) {
		what := "window " + j.window + " cannot start"
		if j.window == "" {
			what = "run " + j.execution + " cannot continue"
		}
		warn(WarnWindowStuck, "check the clocks and releases of the voters: fleet quorum ls", "%s: %v", what, obstacles[j].err)
	}
	return all
}

// missing returns the names of the hosts that were offline or not started in both of the
// newest two runs.
func missing(v state.View, runs []*state.Execution) (names []string) {
	if len(runs) < 2 {
		return nil
	}
	before := slices.Concat(runs[1].Hosts.Offline, runs[1].Hosts.NotStarted)
	for _, id := range slices.Concat(runs[0].Hosts.Offline, runs[0].Hosts.NotStarted) {
		if n := v.Node(id); n != nil && slices.Contains(before, id) {
			names = append(names, v.NodeName(id))
		}
	}
	slices.Sort(names)
	return names
}
