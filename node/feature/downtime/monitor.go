package downtime

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The leader monitors the hosts that are being patched, and commits their problems as conditions.
//
// A condition is a key and a value in the replicated state, so it survives a change of leader. A
// note is a request to set a condition, or to end it if the value is empty. Each pass of the monitor
// collects notes and commits them together. The main conditions are:
//
//   - PatchHostPrefix + HOST: the host is installing, has stalled, has failed, or is overdue.
//   - PatchDelayPrefix + COMMAND/HOST: why the host has no result for the command yet.
//   - PatchRiskPrefix + COMMAND/HOST: release 0.6.0 patched it while a member of its cluster was down.
//
// The Gate decides when a host gets its turn to install. A target is one host of one command, and
// the maps named waits describe what keeps each target from getting its turn.

const (
	busyPoll = 2 * time.Second
	idlePoll = 30 * time.Second
	// overdueAfter is how long a host may be unreachable during an installation, unless its
	// timeout is shorter.
	overdueAfter = 5 * time.Minute
)

// monitor holds the leader's in-memory state for one term.
type monitor struct {
	*Gate
	offlineSince map[fleet.NodeID]time.Time // when each host stopped responding
	passes       uint32                     // how often the hosts have been polled
	settledScans map[string]bool            // the window runs whose missed scans are recorded, by ID
}

func newMonitor(g *Gate) *monitor {
	return &monitor{Gate: g, offlineSince: map[fleet.NodeID]time.Time{}}
}

// Lead keeps the conditions up to date until ctx is done. It polls often while a patch run is open
// or not yet announced, and slowly otherwise.
func (g *Gate) Lead(ctx context.Context) {
	m := newMonitor(g)
	var executionsChanged <-chan struct{} // since the last search for runs
	busy := true                          // a run may be open, or not yet announced
	for sleep.For(ctx, busyPoll) {
		began := time.Now()
		store := g.host.Store().Snapshot()

		notes := m.collectConditions(ctx, store.View)
		notes = append(notes, endObsoleteConditions(store.View)...)
		notes = append(notes, announceWindows(store.View, g.host.Now())...)
		notes = append(notes, m.noteMissedScans(ctx, store.View)...)
		if busy {
			executionsChanged = store.WatchExecutions()
			announcements, moreToCome := g.announceEndedRuns(ctx, store.View)
			notes = append(notes, announcements...)
			busy = moreToCome
		}
		if err := g.host.SetConditions(ctx, notes); err != nil && ctx.Err() == nil {
			busy = true // retry soon
			g.host.Log("patch").Warn("cannot record the state of patching", "err", err)
		}

		if again := g.updateDrainTurns(ctx, store.View); again {
			busy = true
		}

		// Pause for as long as the pass took, to limit the load on the leader.
		sleep.For(ctx, min(time.Since(began), idlePoll))
		if !busy {
			busy = g.waitForRun(ctx, executionsChanged)
		}
	}
}

// waitForRun waits for up to idlePoll, and reports whether a patch run may have started.
func (g *Gate) waitForRun(ctx context.Context, executionsChanged <-chan struct{}) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(idlePoll):
		return false
	case <-executionsChanged:
		return true
	case <-g.wake:
		return true
	}
}

// noCommand is the command of a followed host that is not installing anything.
const noCommand fleet.CommandID = ""

// collectConditions returns the conditions of all hosts that wait, install, or were left out of service.
func (m *monitor) collectConditions(ctx context.Context, v state.View) (notes []entry.Note) {
	followed := map[fleet.NodeID]fleet.CommandID{} // the hosts to query, with their running command, if any
	brokenClusters := map[string]string{}          // for each cluster with a broken member, that member and its problem

	// A host that has a condition is followed until it recovers, even after its command has ended.
	for _, c := range v.Conditions(state.PatchHostPrefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, state.PatchHostPrefix))
		followed[id] = noCommand
		cluster := clusterOf(v, id)
		if problem := v.PatchHost(id).Problem(); cluster != "" && problem != "" {
			brokenClusters[cluster] = fmt.Sprintf("%s: %s", id, problem)
		}
	}

	// A short installation can start and end between two passes, so recent starts are followed too.
	waits, started := m.pruneAndSnapshot(v)
	for _, t := range started {
		followed[t.node] = noCommand
	}

	for _, c := range v.OpenCommands() {
		if c.DocumentName == document.Reboot { // a reboot with scripts is followed like an installation
			notes = append(notes, m.rebootDelays(ctx, v, c, waits)...)
			continue
		}

		delays, installing := m.turnDelays(v, c, waits, brokenClusters)
		notes = append(notes, delays...)
		for _, id := range installing {
			followed[id] = c.ID
		}
		m.keepFollowing(c.ID, installing)
	}
	return append(notes, m.poll(ctx, v, followed, waits)...)
}

// rebootDelays returns why the unfinished targets of a reboot have no result yet.
func (m *monitor) rebootDelays(ctx context.Context, v state.View, c *fleet.Command, waits map[target]string) (notes []entry.Note) {
	for t, obstacle := range m.rebootObstacles(ctx, v, c) {
		// m.waits is only in memory, and is not filled after the delivery deadline. A new leader
		// therefore has no reason of its own, and must not erase the one that is committed.
		if waits[t] == "" && m.missedDelivery(v, t) {
			continue
		}
		notes = append(notes, delayNote(t, obstacle, waits[t]))
	}
	return notes
}

// turnDelays sorts the unfinished targets of a command into those that are installing, and those
// that wait. A waiting target gets a note if it has or had a reason, such as its cluster's entry
// in brokenClusters.
func (m *monitor) turnDelays(
	v state.View, c *fleet.Command, waits map[target]string, brokenClusters map[string]string,
) (notes []entry.Note, installing []fleet.NodeID) {
	installs := m.isInstallCommand(v, c)
	delayed := map[target]bool{}
	for _, condition := range v.Conditions(state.InvocationKey(state.PatchDelayPrefix, c.ID, "")) {
		delayed[targetOf(condition)] = true
	}

	// A host of any other command waits only if it asks for a turn itself (drain.go).
	if !installs && !c.Turns && len(delayed) == 0 && !hasWaitingTarget(waits, c.ID) {
		return nil, nil
	}

	for row := range v.EachInvocation(c.ID) {
		if row.State.Final() {
			continue
		}
		t := target{c.ID, c.Targets[row.Index]}
		if installs && row.State.Holds() {
			installing = append(installing, t.node)
			continue
		}

		// A host with a problem of its own may be the broken member, and does not wait for itself.
		blocker := waits[t]
		if installs && len(brokenClusters) > 0 && v.PatchHost(t.node).Problem() == "" {
			blocker = cmp.Or(brokenClusters[clusterOf(v, t.node)], blocker)
		}
		if blocker != "" || delayed[t] {
			notes = append(notes, delayNote(t, noObstacle, blocker))
		}
	}
	return notes, installing
}

func hasWaitingTarget(waits map[target]string, command fleet.CommandID) bool {
	for t := range waits {
		if t.command == command {
			return true
		}
	}
	return false
}

// pruneAndSnapshot drops the gate's outdated entries. It returns what each target waits for, and the
// targets that recently got or held a turn.
func (m *monitor) pruneAndSnapshot(v state.View) (waits map[target]string, started []target) {
	m.mu.Lock()
	defer m.mu.Unlock()

	maps.DeleteFunc(m.waits, func(t target, _ string) bool {
		row := t.row(v)
		return row == nil || row.State.Final()
	})
	maps.DeleteFunc(m.blocked, func(t target, _ bool) bool { return m.waits[t] == "" })
	maps.DeleteFunc(m.unreachable, func(_ fleet.NodeID, at time.Time) bool { return time.Since(at) > unreachableBackoff })

	// List the hosts before dropping any, so that each is queried at least once.
	started = slices.Collect(maps.Keys(m.started))
	maps.DeleteFunc(m.started, func(_ target, at time.Time) bool { return time.Since(at) > idlePoll })
	return maps.Clone(m.waits), started
}

// poll queries the followed hosts that are due, and returns their conditions.
func (m *monitor) poll(
	ctx context.Context, v state.View, followed map[fleet.NodeID]fleet.CommandID, waits map[target]string,
) (notes []entry.Note) {
	for id := range m.offlineSince {
		if _, ok := followed[id]; !ok {
			delete(m.offlineSince, id)
		}
	}

	hosts := m.dueHosts(v, followed)
	m.passes++

	healthy := map[fleet.NodeID]bool{}
	for i, a := range m.ask(ctx, hosts) {
		t := hosts[i]
		status := m.assess(v, t, a)
		if status != v.PatchHost(t.node) { // rewriting an unchanged value could overwrite a newer one from Gate.handlePatchBegin
			notes = append(notes, conditionNote(state.PatchHostPrefix+string(t.node), status.Value()))
		}
		if t.command != noCommand {
			notes = append(notes, delayNote(t, cmp.Or(status.Text, a.Waiting), waits[t]))
		}
		healthy[t.node] = a.up && status.Kind == ""
	}

	m.stopFollowing(v, healthy)
	return notes
}

// noObstacle tells delayNote that nothing on the host itself delays the command.
const noObstacle = ""

// delayNote returns a note on why a target has no result yet. An obstacle on the host takes
// precedence over a blocker that the host waits for. With neither, the note ends the condition.
func delayNote(t target, obstacle, blocker string) entry.Note {
	text := obstacle
	if obstacle == noObstacle && blocker != "" {
		text = "waiting for " + blocker
	}
	return conditionNote(state.InvocationKey(state.PatchDelayPrefix, t.command, t.node), text)
}

// assess returns the condition of a host, given its answer, and updates m.offlineSince. The condition
// is zero for a healthy host that is not installing.
func (m *monitor) assess(v state.View, t target, a answer) state.PatchHost {
	if !a.up {
		return m.assessOffline(v, t)
	}
	delete(m.offlineSince, t.node)

	switch {
	case a.Stalled != "":
		return state.PatchHost{Kind: state.PatchStalled, Drained: a.Drained, Text: "the installation hangs at: " + a.Stalled}
	case t.command != noCommand:
		// Gate.handlePatchBegin records the drain before the host itself does.
		return state.PatchHost{Kind: state.PatchInstalling, Drained: a.Drained || v.PatchHost(t.node).Drained}
	case a.Trouble != "":
		return state.PatchHost{Kind: state.PatchHostFailed, Drained: a.Drained, Text: a.Trouble}
	}
	return state.PatchHost{}
}

// assessOffline keeps the condition of an unreachable host, until its installation is overdue.
func (m *monitor) assessOffline(v state.View, t target) state.PatchHost {
	if m.offlineSince[t.node].IsZero() {
		m.offlineSince[t.node] = time.Now()
	}
	limit := overdueAfter
	if c := v.Command(t.command); c != nil {
		limit = min(limit, time.Duration(c.ExecutionSeconds)*time.Second)
	}

	was := v.PatchHost(t.node)
	installing := was.Kind == state.PatchInstalling || was.Kind == state.PatchStalled
	if !installing || time.Since(m.offlineSince[t.node]) < limit {
		return was
	}
	return state.PatchHost{
		Kind:    state.PatchRebootOverdue,
		Drained: was.Drained,
		Text:    "it has not returned from its reboot or installation",
	}
}

// endNote returns the note that ends a condition.
func endNote(c *state.Condition) entry.Note { return conditionNote(c.Key, "") }

// endObsoleteConditions ends the conditions of removed hosts and commands, and delays that are over.
func endObsoleteConditions(v state.View) (notes []entry.Note) {
	notes = endHoldsOfRemovedHosts(v)
	for _, c := range slices.Concat(v.Conditions(state.PatchHostPrefix), v.Conditions(state.PatchUnreachedPrefix)) {
		if v.Node(fleet.NodeID(path.Base(c.Key))) == nil {
			notes = append(notes, endNote(c))
		}
	}

	for _, c := range slices.Concat(v.Conditions(state.PatchDelayPrefix), v.Conditions(state.PatchRiskPrefix)) {
		t := targetOf(c)
		row := t.row(v)
		delayOver := strings.HasPrefix(c.Key, state.PatchDelayPrefix) && row != nil && !patchrun.Delayed(row)
		if delayOver || v.Command(t.command) == nil {
			notes = append(notes, endNote(c))
		}
	}
	return notes
}

// targetOf parses a condition's key, which ends in COMMAND/HOST. For a condition about a host
// alone, only the node is meaningful.
func targetOf(c *state.Condition) target {
	return target{fleet.CommandID(path.Base(path.Dir(c.Key))), fleet.NodeID(path.Base(c.Key))}
}
