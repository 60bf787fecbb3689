package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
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
	stuckAfter  = time.Minute
	maxWarnings = 10 // of each code
)

// FleetWarnings reports windows that cannot run or were missed, and hosts that keep missing one.
func (s *Scheduler) FleetWarnings() (all []fleet.Warning) {
	v, counts := s.host.FSM().Store().Snapshot().View, map[string]int{}
	warn := func(code, remedy, format string, args ...any) {
		if counts[code]++; counts[code] <= maxWarnings {
			all = append(all, fleet.Warning{Code: code, Message: fmt.Sprintf(format, args...), Remedy: remedy})
		}
	}
	for _, d := range v.Definitions(fleet.WindowType, "", "", 0) {
		if d.Newest().Removed || v.Paused(d.Name) {
			continue
		}
		if err := derive.Problem(v, d.Newest(), s.host.Stamp().UnixNano()); err != nil {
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
	for _, j := range slices.SortedFunc(maps.Keys(obstacles), func(a, b job) int { return cmp.Compare(a.window+a.execution, b.window+b.execution) }) {
		if o := obstacles[j]; time.Since(o.since) > stuckAfter {
			what := "window " + j.window + " cannot start"
			if j.window == "" {
				what = "run " + j.execution + " cannot continue"
			}
			warn(WarnWindowStuck, "check the clocks and releases of the voters: fleet quorum ls", "%s: %v", what, o.err)
		}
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
