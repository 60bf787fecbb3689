package engine

// The script or document of a window can restart a service, so the members of a cluster run it one at a time.
// The step's hosts wait for the leader, which gives them their turns; see package downtime.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// needsClusterTurns reports whether that applies to a task on some hosts.
func (r *taskRun) needsClusterTurns(task *fleet.WindowTask, hosts []*fleet.Node) bool {
	inCluster := func(n *fleet.Node) bool { return n.Labels[fleet.ClusterLabel] != "" }
	return takesClusterTurns(r.View, &r.e, task) && slices.ContainsFunc(hosts, inCluster)
}

func takesClusterTurns(v state.View, e *fleet.Execution, task *fleet.WindowTask) bool {
	if e.Type != fleet.WindowType || v.Features() < entry.Level9 {
		return false
	}
	version := v.SourceOf(e)
	return version != nil && window.TakesTurns(version.Attributes, task)
}

// TakesClusterTurns reports whether a command belongs to such a task.
func TakesClusterTurns(v state.View, c *fleet.Command) bool {
	e := v.Execution(c.Execution)
	if !c.Turns || e == nil || e.Type != fleet.WindowType || e.Step(c.ID) == nil {
		return false
	}
	version := v.SourceOf(&e.Execution)
	if version == nil {
		return false
	}
	w, err := window.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return false
	}

	name := e.Step(c.ID).Task
	return slices.ContainsFunc(w.Tasks, func(task fleet.WindowTask) bool {
		return task.Name == name && takesClusterTurns(v, &e.Execution, &task)
	})
}
