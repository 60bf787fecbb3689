package patchgate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The leader monitors the hosts that are being patched, and commits their problems as conditions.

const (
	busyPoll = 2 * time.Second
	idlePoll = 30 * time.Second
	// overdueAfter is how long a host may be unreachable during an installation, unless its
	// timeout is shorter.
	overdueAfter = 5 * time.Minute

	maxWarnings = 20
)

// monitor holds the leader's in-memory state for one term.
type monitor struct {
	*Gate
	offlineSince map[fleet.NodeID]time.Time // when each host stopped responding
}

// Lead keeps the conditions up to date until ctx is done.
func (g *Gate) Lead(ctx context.Context) {
	m := &monitor{g, map[fleet.NodeID]time.Time{}}
	var executions <-chan struct{}
	for busy := true; sleep.For(ctx, busyPoll); {
		began, store := time.Now(), g.host.Store().Snapshot()
		notes := slices.Concat(m.follow(ctx, store.View), obsolete(store.View), upcoming(store.View, g.host.Now()))
		if busy {
			var ended []entry.Note
			executions = store.WatchExecutions()
			ended, busy = g.ended(ctx, store.View)
			notes = append(notes, ended...)
		}
		if err := g.host.SetConditions(ctx, notes); err != nil && ctx.Err() == nil {
			busy = true
			g.host.Log("patch").Warn("cannot record the state of patching", "err", err)
		}
		if sleep.For(ctx, min(time.Since(began), idlePoll)); busy {
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(idlePoll):
		case <-executions:
			busy = true
		case <-g.wake:
			busy = true
		}
	}
}

// follow returns the conditions of all hosts that wait, install, or were left out of service.
func (m *monitor) follow(ctx context.Context, v state.View) (notes []entry.Note) {
	running, harmed := map[fleet.NodeID]fleet.CommandID{}, map[string]string{} // harmed is keyed by cluster
	for _, c := range v.Conditions(state.PatchHostPrefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, state.PatchHostPrefix))
		if running[id] = ""; clusterOf(v, id) != "" && v.PatchHost(id).Problem() != "" {
			harmed[clusterOf(v, id)] = fmt.Sprintf("%s: %s", id, v.PatchHost(id).Problem())
		}
	}
	m.mu.Lock()
	maps.DeleteFunc(m.waits, func(t target, _ string) bool { row := t.row(v); return row == nil || row.State.Final() })
	maps.DeleteFunc(m.blocked, func(t target, _ bool) bool { return m.waits[t] == "" })
	maps.DeleteFunc(m.started, func(id fleet.NodeID, at time.Time) bool { running[id] = ""; return time.Since(at) > idlePoll })
	maps.DeleteFunc(m.unreachable, func(_ fleet.NodeID, at time.Time) bool { return time.Since(at) > unreachableBackoff })
	waits := maps.Clone(m.waits)
	m.mu.Unlock()
	delay := func(t target, text, blocker string) {
		if text == "" && blocker != "" {
			text = "waiting for " + blocker
		}
		notes = append(notes, note(state.InvocationKey(state.PatchDelayPrefix, t.command, t.node), text))
	}
	for _, c := range v.OpenCommands() {
		if reboots(c) {
			obstacles := m.rebootObstacles(ctx, v, c)
			for t, obstacle := range obstacles {
				delay(t, obstacle, waits[t])
			}
			continue
		}

		installs := m.installs(v, c)
		if !installs && !c.Turns {
			continue
		}
		for _, row := range v.Invocations(c.ID) {
			switch t := (target{c.ID, c.Targets[row.Index]}); {
			case row.State.Final():
			case !installs:
				delay(t, "", waits[t])
			case row.State.Holds():
				running[t.node] = c.ID
			case v.PatchHost(t.node).Problem() != "":
				delay(t, "", waits[t])
			default:
				delay(t, "", cmp.Or(harmed[clusterOf(v, t.node)], waits[t]))
			}
		}
	}
	var hosts []target
	for id, command := range running {
		if v.Node(id) != nil {
			hosts = append(hosts, target{command, id})
		}
	}
	maps.DeleteFunc(m.offlineSince, func(id fleet.NodeID, _ time.Time) bool { _, followed := running[id]; return !followed })
	for i, a := range m.ask(ctx, hosts) {
		t, h := hosts[i], m.assess(v, hosts[i], a)
		if h != v.PatchHost(t.node) { // rewriting an unchanged value could overwrite a newer one from Gate.begin
			notes = append(notes, note(state.PatchHostPrefix+string(t.node), h.Value()))
		}
		if t.command != "" {
			delay(t, cmp.Or(h.Text, a.Waiting), waits[t])
		}
	}
	return notes
}

// assess returns the condition of a host. t has no command unless the host is running one.
func (m *monitor) assess(v state.View, t target, a answer) state.PatchHost {
	was, limit := v.PatchHost(t.node), overdueAfter
	if c := v.Command(t.command); c != nil {
		limit = min(limit, time.Duration(c.ExecutionSeconds)*time.Second)
	}
	since := cmp.Or(m.offlineSince[t.node], time.Now())
	if m.offlineSince[t.node] = since; a.up {
		delete(m.offlineSince, t.node)
	}
	switch {
	case !a.up && (was.Kind == state.PatchInstalling || was.Kind == state.PatchStalled) && time.Since(since) >= limit:
		return state.PatchHost{Kind: state.PatchRebootOverdue, Drained: was.Drained, Text: "it has not returned from its reboot or installation"}
	case !a.up:
		return was
	case a.Stalled != "":
		return state.PatchHost{Kind: state.PatchStalled, Drained: a.Drained, Text: "the installation hangs at: " + a.Stalled}
	case t.command != "":
		return state.PatchHost{Kind: state.PatchInstalling, Drained: a.Drained || was.Drained}
	case a.Trouble != "":
		return state.PatchHost{Kind: state.PatchHostFailed, Drained: a.Drained, Text: a.Trouble}
	}
	return state.PatchHost{}
}

// obsolete ends the conditions of removed hosts and commands, and delays that are over.
func obsolete(v state.View) (notes []entry.Note) {
	for _, c := range slices.Concat(v.Conditions(state.PatchHostPrefix), v.Conditions(state.PatchUnreachedPrefix)) {
		if v.Node(fleet.NodeID(path.Base(c.Key))) == nil {
			notes = append(notes, note(c.Key, ""))
		}
	}
	for _, c := range slices.Concat(v.Conditions(state.PatchDelayPrefix), v.Conditions(state.PatchRiskPrefix)) {
		t := targetOf(c)
		if row := t.row(v); v.Command(t.command) == nil || row != nil && !patchrun.Delayed(row) && strings.HasPrefix(c.Key, state.PatchDelayPrefix) {
			notes = append(notes, note(c.Key, ""))
		}
	}
	return notes
}

func targetOf(c *state.Condition) target {
	return target{fleet.CommandID(path.Base(path.Dir(c.Key))), fleet.NodeID(path.Base(c.Key))}
}

// FleetWarnings reports the hosts that patching has left out of service.
func (g *Gate) FleetWarnings() (all []fleet.Warning) {
	v := g.host.Store().View
	hosts := map[string][]fleet.NodeID{}
	for _, c := range v.Conditions(state.PatchHostPrefix) {
		id := targetOf(c).node
		hosts[v.PatchHost(id).Kind] = append(hosts[v.PatchHost(id).Kind], id)
	}
	for _, kind := range []warning.Kind{warning.PatchFailed, warning.PatchRebootOverdue, warning.PatchStalled} {
		for i, id := range hosts[kind.Code] {
			if i == maxWarnings {
				all = append(all, warning.MorePatchedHosts(kind, len(hosts[kind.Code])-i))
				break
			}
			all = append(all, kind.With(v.NodeName(id), v.PatchHost(id).Problem()))
		}
	}
	for _, c := range v.Conditions(state.PatchRiskPrefix) {
		if t := targetOf(c); v.Command(t.command) != nil && v.Command(t.command).Open() {
			return append(all, warning.PatchClusterIncomplete.With(withNames(v, string(t.node)+" was "+c.Value), string(t.command)))
		}
	}
	return all
}
