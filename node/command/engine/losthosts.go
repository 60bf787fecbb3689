package engine

// Each task of a window selects its hosts when it starts, so a host can drop out without any command
// failing. This file finds those hosts for shortfalls.go and for outlooks.

import (
	"maps"
	"reflect"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// rejoinedHosts returns the hosts that have the name of a removed host that targets name, but that
// the targets do not select.
//
// Names are resolved to IDs when work is stored, and a machine that joins again has a new ID. It must
// not take the old host's place by itself, because a host chooses its own name. A removed host
// without a namesake was retired, and so is not missing from a run.
func rejoinedHosts(v state.View, targets []fleet.WindowTarget) (rejoined []*fleet.Node) {
	for _, t := range targets {
		for _, id := range t.InstanceIds {
			removal := v.Removal(v.Successor(id))
			if removal == nil {
				continue
			}
			for _, n := range v.NodesByName(removal.Node.Name) {
				asNamed := t
				asNamed.InstanceIds = []fleet.NodeID{n.ID}
				if matcher(v, &asNamed)(n) && !slices.Contains(rejoined, n) { // the target may also require labels
					rejoined = append(rejoined, n)
				}
			}
		}
	}
	if rejoined == nil {
		return nil
	}
	return slices.DeleteFunc(rejoined, anyMatcher(v, targets))
}

// anyMatcher returns a predicate for the hosts that any of the targets selects.
func anyMatcher(v state.View, targets []fleet.WindowTarget) func(*fleet.Node) bool {
	var all []func(*fleet.Node) bool
	for i := range targets {
		all = append(all, matcher(v, &targets[i]))
	}
	return func(n *fleet.Node) bool {
		return slices.ContainsFunc(all, func(matches func(*fleet.Node) bool) bool { return matches(n) })
	}
}

// tasksWithHosts returns the tasks that have targets of their own, in the order in which they run.
func (r *taskRun) tasksWithHosts() []fleet.WindowTask {
	runsOnce := func(t fleet.WindowTask) bool { return t.Runbook != "" && t.TargetParameter == "" }
	return slices.DeleteFunc(r.tasks(), runsOnce)
}

// rejoinedHostsOfRun is rejoinedHosts for all tasks.
func (r *taskRun) rejoinedHostsOfRun() (ids []fleet.NodeID) {
	for _, task := range r.tasksWithHosts() {
		for _, n := range rejoinedHosts(r.View, window.TargetsOf(r.window, &task)) {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// hostsLostBetweenTasks returns the hosts that got a task, but not the next one with the same targets,
// because they were removed or relabeled. One task may drain a host that the next returns to service.
func (r *taskRun) hostsLostBetweenTasks() (lost []fleet.NodeID) {
	tasks := r.tasksWithHosts()
	for i, task := range tasks {
		targets := window.TargetsOf(r.window, &task)
		later := tasks[i+1:]
		next := slices.IndexFunc(later, func(t fleet.WindowTask) bool {
			return reflect.DeepEqual(window.TargetsOf(r.window, &t), targets)
		})
		if next < 0 {
			continue
		}

		gotNext := r.hostsSent(later[next].Name)
		stillMatches := anyMatcher(r.View, targets)
		for id := range r.hostsSent(task.Name) {
			if n := r.Node(id); !gotNext[id] && (n == nil || !stillMatches(n)) {
				lost = append(lost, id)
			}
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// hostsSent returns the hosts for which a task has sent a command or started a child run.
func (r *taskRun) hostsSent(task string) map[fleet.NodeID]bool {
	sent := map[fleet.NodeID]bool{}
	for i, step := range r.e.Steps {
		if step.Task == task {
			maps.Copy(sent, r.hostsOfStep(i))
		}
	}
	return sent
}

// hostsOfStep is hostsSent for step i.
func (r *run) hostsOfStep(i int) map[fleet.NodeID]bool {
	sent := map[fleet.NodeID]bool{}
	if c := r.Command(r.e.Steps[i].Command); c != nil {
		for _, id := range c.Targets {
			sent[id] = true
		}
	}
	for child := range childrenOf(r.View, &r.e, i) {
		sent[fleet.NodeID(child.Run.Target)] = true
	}
	return sent
}

// markLostBetweenTasks is the part of reportShortfalls that is specific to windows.
func (r *taskRun) markLostBetweenTasks(hosts outcomes) (notes []string) {
	return []string{
		hosts.mark(r.hostsLostBetweenTasks(), notStarted, "%s left the targets between two tasks"),
		hosts.mark(r.rejoinedHostsOfRun(), notStarted, "%s joined again after the window was stored"),
	}
}
