// Package patchrun groups the commands that install patches into runs, and gives each host's
// outcome. It only reads a voter's state.
//
// There are two kinds of run. In an execution, such as a maintenance window, the voters send the
// commands and record them as its steps. In a client's rollout, an operator's client sends them one
// after another, and each later command names the first. That link is only the sender's claim, so
// FirstCommand checks it.
package patchrun

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/protocol/patchwire"
	"fleet/raftfsm/state"
)

// FirstCommand returns the first command of the run of an operator's command. A command that claims a
// run which it cannot continue is a run of its own.
func FirstCommand(v state.View, c *fleet.Command) *fleet.Command {
	first := v.Command(patchwire.PositionOf(c).Run)
	switch {
	case first == nil:
		return c
	case first.Operator != c.Operator || first.Execution != "":
		return c // the run is not the sender's
	case first.Created > c.Created || patchwire.PositionOf(first).Run != "":
		return c // the run does not begin there
	case first.PatchRun != nil && c.PatchRun == nil:
		// Older clients put the link in the command's comment instead of PatchRun. One client uses one
		// form for a whole run, so c has only copied the comment, as in a rerun by an older client.
		return c
	case !engine.IsPatchInstall(v, first) || !engine.IsPatchInstall(v, c):
		return c
	}
	return first
}

// hostsWithoutCommand returns the hosts of a client's rollout that have no command. The first command
// lists them: those that the client meant to patch later, which get outcome, and those that were offline.
//
// Being listed makes a host's patch status unknown, and the sender could list any host. So a host
// counts only if the sender was permitted to patch it.
func (r *Run) hostsWithoutCommand(v state.View, outcome string) (all []fleet.PatchRunHost) {
	first := r.Commands[0]
	sender, err := originalSender(v, first)
	if err != nil {
		return nil // does not happen: the state keeps a command's request and its signer
	}
	permitted := permittedHosts(v, sender, first)

	listed := map[fleet.NodeID]bool{}
	for _, c := range r.Commands {
		for _, id := range c.Targets {
			listed[id] = true
		}
	}
	add := func(hosts []fleet.NodeID, outcome string) {
		for _, id := range hosts {
			if !listed[id] && permitted(id) {
				listed[id] = true
				all = append(all, fleet.PatchRunHost{InstanceId: id, Outcome: outcome})
			}
		}
	}

	others := patchwire.OthersOf(first, engine.Parameter)
	add(others.Later, outcome)
	add(others.Offline, fleet.PatchOffline)
	return all
}

// Run is the installations of an execution, or of one rollout by a client.
type Run struct {
	ID             string
	Execution      *state.Execution // nil for a client-driven rollout
	Commands       []*fleet.Command // those that are still stored, oldest first
	Started, Ended int64            // stamps; Ended is 0 while it is open
}

// Window returns the name of the run's window, or "".
func (r *Run) Window() string {
	if r.Execution == nil || r.Execution.Type != fleet.WindowType {
		return ""
	}
	return r.Execution.Name
}

// Undo reports whether the run takes back another one.
func (r *Run) Undo() bool {
	return len(r.Commands) > 0 && len(engine.Parameter(r.Commands[0], "Undo")) > 0
}

// Has reports whether the ID of the run, or of one of its commands, starts with prefix.
func (r *Run) Has(prefix string) bool {
	if strings.HasPrefix(r.ID, prefix) {
		return true
	}
	return slices.ContainsFunc(r.Commands, func(c *fleet.Command) bool { return strings.HasPrefix(string(c.ID), prefix) })
}

// Since returns the runs that are open or ended after a stamp, newest first.
func Since(v state.View, stamp int64) []*Run {
	runs := map[string]*Run{}
	for _, e := range v.Executions() {
		if !e.Open() && e.Stamp <= stamp {
			continue
		}
		if r := runOfExecution(v, e); r != nil {
			runs[r.ID] = r
		}
	}

	// Oldest first, so that a client's rollout starts with its first command and ends with its last.
	for _, c := range slices.Backward(v.AllCommands()) {
		if c.Execution != "" || !engine.IsPatchInstall(v, c) {
			continue
		}
		id := string(FirstCommand(v, c).ID)
		r := runs[id]
		if r == nil {
			r = &Run{ID: id, Started: c.Created}
			runs[id] = r
		}
		r.Commands = append(r.Commands, c)
		r.Ended = c.Ended
	}

	maps.DeleteFunc(runs, func(_ string, r *Run) bool { return r.Ended != 0 && r.Ended <= stamp })
	return slices.SortedFunc(maps.Values(runs), func(a, b *Run) int {
		return cmp.Or(cmp.Compare(b.Started, a.Started), cmp.Compare(a.ID, b.ID))
	})
}

// runOfExecution returns nil if an execution is not a patch run.
func runOfExecution(v state.View, e *state.Execution) *Run {
	unapproved := e.Role != "" && e.Approved == nil
	pending := e.Sequence == 0
	if pending || e.Status == fleet.ExecutionSkipped || unapproved {
		return nil
	}

	// The run started at the earliest time that the execution or one of its commands records.
	startedOrDue := cmp.Or(e.Started, e.Due)
	r := &Run{ID: e.ID, Execution: e, Started: min(startedOrDue, e.Stamp)}
	if !e.Open() {
		r.Ended = e.Stamp
	}
	for _, step := range e.Steps {
		if c := v.Command(step.Command); c != nil && step.Installs {
			r.Commands = append(r.Commands, c)
			r.Started = min(r.Started, c.Created)
		}
	}

	// Without commands, it still counts if it was meant to install.
	if r.Commands == nil {
		if tasks, _ := engine.InstallTasks(v, e); len(tasks) == 0 {
			return nil
		}
	}
	return r
}

// Hosts returns the outcome of each host, without its name. Texts mention other hosts by ID.
// rows reads the rows of a command, which may be archived.
func (r *Run) Hosts(v state.View, rows func(*fleet.Command) ([]fleet.Invocation, error)) (all []fleet.PatchRunHost) {
	for _, c := range r.Commands {
		// Unreadable results do not fail the listing. They make the outcome of the targets unknown.
		found, err := rows(c)
		for i := range found {
			all = append(all, hostOf(v, c, &found[i]))
		}
		if err != nil {
			for _, id := range c.Targets {
				all = append(all, fleet.PatchRunHost{InstanceId: id, CommandId: c.ID, Outcome: fleet.PatchUnknown, Cause: err.Error()})
			}
		}
	}

	if r.hasOnlyCanaries(v) {
		for i := range all {
			all[i].Canary = all[i].Canary || all[i].Outcome == fleet.PatchFailed
		}
	}

	// Add the hosts that have no command.
	outcome := fleet.PatchNotStarted
	if r.Ended == 0 {
		outcome = fleet.PatchWaiting
	}
	if r.Execution == nil {
		return append(all, r.hostsWithoutCommand(v, outcome)...)
	}

	// Once commands are deleted, it is unknown which hosts got one.
	if !r.Expired(v) {
		tasks, unsent := engine.InstallTasks(v, r.Execution)
		for i := range tasks {
			for _, n := range unsent(&tasks[i]) {
				all = append(all, fleet.PatchRunHost{InstanceId: n.ID, Outcome: outcome})
			}
		}
	}

	// A run leaves out the hosts that its owner may not use. They are listed only if the owner used
	// to be permitted on some of them.
	if left := r.Execution.LeftOut; left != nil && left.Dropped {
		cause := "it is outside the roles of the owner, " + string(r.Execution.Owner)
		for _, id := range left.Hosts {
			if !slices.ContainsFunc(all, func(h fleet.PatchRunHost) bool { return h.InstanceId == id }) {
				all = append(all, fleet.PatchRunHost{InstanceId: id, Outcome: fleet.PatchNotStarted, Cause: cause})
			}
		}
	}
	return all
}

// hasOnlyCanaries reports whether all hosts of a rollout are canaries. Its only step is then not marked as theirs.
func (r *Run) hasOnlyCanaries(v state.View) bool {
	if r.Execution == nil || r.Execution.Type != fleet.RolloutType || len(r.Commands) != 1 {
		return false
	}
	tasks, _ := engine.InstallTasks(v, r.Execution)
	return len(tasks) == 1 && tasks[0].CanaryHosts != nil
}

// Expired reports whether some commands of the run have been deleted.
func (r *Run) Expired(v state.View) bool {
	if r.Execution == nil {
		return false
	}
	return slices.ContainsFunc(r.Execution.Steps, func(s fleet.ExecutionStep) bool {
		return s.Installs && v.Command(s.Command) == nil
	})
}

// hostOf returns the outcome of one target of c, whose invocation is row.
func hostOf(v state.View, c *fleet.Command, row *fleet.Invocation) fleet.PatchRunHost {
	id := c.Targets[row.Index]
	h := fleet.PatchRunHost{
		InstanceId: id,
		CommandId:  c.ID,
		Outcome:    engine.PatchOutcome(row),
		Cause:      Reason(v, c, row),
		Warning:    v.ConditionValue(state.InvocationKey(state.PatchRiskPrefix, c.ID, id)),
	}

	// Only the host's current drain state is known. If it is installing, but not for this command,
	// the drain belongs to another run.
	current := v.PatchHost(id)
	laterRunInstalls := current.Kind == state.PatchInstalling && h.Outcome != fleet.PatchRunning
	h.Drained = current.Drained && !laterRunInstalls

	// Only a successful host reports that it was a canary. For a failed one, its command decides.
	if h.Outcome == fleet.PatchFailed {
		e := v.Execution(c.Execution)
		inCanaryStep := e != nil && e.Step(c.ID) != nil && e.Step(c.ID).Canaries
		h.Canary = patchwire.PositionOf(c).Canaries || inCanaryStep
	}

	if row.State == fleet.Success {
		remark := row.Remark()
		h.Canary = remark.Canary
		h.Rebooted = remark.Rebooted
		h.Cause = fleet.PatchRemark{Unmatched: remark.Unmatched, Left: remark.Left}.String()
		return h
	}

	// Reason differs from the row's own reason only if the leader recorded a delay. The delivery then
	// timed out because the host was held back, and not because it was offline.
	delayedByLeader := h.Cause != row.Reason
	if h.Outcome == fleet.PatchOffline && delayedByLeader {
		h.Outcome = fleet.PatchNotStarted
	}
	return h
}

// Reason returns the reason of a row, with what the leader knows about its delay.
func Reason(v state.View, c *fleet.Command, row *fleet.Invocation) string {
	if !Delayed(row) {
		return row.Reason
	}
	delay := v.ConditionValue(state.InvocationKey(state.PatchDelayPrefix, c.ID, c.Targets[row.Index]))
	if delay != "" && row.State == fleet.ExecutionTimedOut {
		return row.Reason + "; last state: " + delay
	}
	return cmp.Or(delay, row.Reason)
}

// Delayed reports whether a row has no result, or ended for lack of one.
func Delayed(row *fleet.Invocation) bool {
	return !row.State.Final() || row.State == fleet.DeliveryTimedOut || row.State == fleet.ExecutionTimedOut
}

var hostID = lazyregexp.New(`mi-[0-9a-f]{17}`)

// WithNames replaces host IDs in text with names. It removes the details about a host that the
// reader may not see.
func WithNames(v state.View, text string, sees func(fleet.NodeID) bool) string {
	for _, id := range hostID.FindAllString(text, -1) {
		if !sees(fleet.NodeID(id)) {
			start, _, _ := strings.Cut(text, id)
			return start + "a host outside your roles"
		}
		text = strings.ReplaceAll(text, id, v.NodeName(fleet.NodeID(id)))
	}
	return text
}
