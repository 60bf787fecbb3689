package events

// This file reports hosts that go offline or return.
//
// A host that has been reported as lost is recorded in a condition, which is a key in the replicated
// state. Each poll compares the conditions with what the leader observes, and passes the differences
// to a debouncer, each with the time for which it must persist. debouncer.step returns those that
// are due. Each becomes a note, which adds a line to the audit trail and sets or deletes the
// condition.

import (
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// LostSince returns the stamp at which a host was reported offline, or 0 once it is reported as back.
// A host that is lost again soon after its return is reported as back only when it stays online.
func LostSince(v state.View, id fleet.NodeID) int64 {
	if c := v.Condition(lostPrefix + string(id)); c != nil {
		return c.Since
	}
	return 0
}

// hostNotes returns the notes that report lost and returned hosts.
func (t *term) hostNotes(v state.View, seen Observation) (notes []entry.Note) {
	lost := t.offlineReportDelays(v, seen)

	back := map[string]time.Duration{}
	for _, c := range v.Conditions(lostPrefix) {
		id := fleet.NodeID(strings.TrimPrefix(c.Key, lostPrefix))
		if v.Node(id) == nil {
			notes = append(notes, forgetCondition(c.Key))
		} else if _, offline := seen.Offline[id]; !offline {
			back[c.Key] = t.clearDelay(c, t.units(settle))
		}
	}

	now := time.Now()
	for _, key := range t.lost.step(now, lost) {
		notes = append(notes, t.lostHostNote(v, seen, key))
	}
	for _, key := range t.back.step(now, back) {
		id := fleet.NodeID(strings.TrimPrefix(key, lostPrefix))
		a := fleet.Activity{Action: fleet.ActionHostBack, Target: string(id), Hosts: raftfsm.AuditHosts(v, id)}
		notes = append(notes, t.endConditionNote(v.Condition(key), a))
	}
	return notes
}

// lostHostNote returns the note that reports the host in a condition key as lost.
func (t *term) lostHostNote(v state.View, seen Observation, key string) entry.Note {
	id := fleet.NodeID(strings.TrimPrefix(key, lostPrefix))
	activity := fleet.Activity{
		Action: fleet.ActionHostLost,
		Target: string(id),
		Hosts:  raftfsm.AuditHosts(v, id),
		Detail: map[string]string{},
	}
	if last := seen.Offline[id]; !last.IsZero() {
		activity.Detail["LastSeen"] = last.UTC().Format(time.RFC3339)
	}
	return t.beginConditionNote(key, activity)
}

// offlineReportDelays returns how long each unreported offline host must stay offline to be reported, by
// condition key.
func (t *term) offlineReportDelays(v state.View, seen Observation) map[string]time.Duration {
	var maintenance []*fleet.Command
	if len(seen.Offline) > 0 {
		maintenance = commandsExpectingReboot(v)
	}

	lost := map[string]time.Duration{}
	for id, last := range seen.Offline {
		key := lostPrefix + string(id)
		n := v.Node(id)
		if n == nil || v.Condition(key) != nil {
			continue // removed, or already reported
		}

		// A host that has not sent its first heartbeat, or is expected to reboot, gets more time.
		justJoined := last.IsZero() && t.Stamp().UnixNano()-n.Enrolled < int64(t.units(gracePeriod))
		rebooting := isRunningAny(v, maintenance, id) && v.PatchHost(id).Kind != state.PatchRebootOverdue
		if justJoined || rebooting {
			lost[key] = t.units(gracePeriod)
		} else {
			lost[key] = t.notBefore(warmUp+settle, settle)
		}
	}
	return lost
}

// commandsExpectingReboot returns the open commands during which a reboot is expected: patch commands, and those of
// an execution such as a window's run. In a runbook, only the steps that install patches count.
func commandsExpectingReboot(v state.View) (commands []*fleet.Command) {
	for _, c := range v.OpenCommands() {
		expected := c.Execution != ""
		if e := v.Execution(c.Execution); e != nil && e.Type == fleet.RunbookType {
			expected = slices.ContainsFunc(e.Steps, func(s fleet.ExecutionStep) bool { return s.Command == c.ID && s.Installs })
		}
		if expected || document.Patches(c.DocumentName) {
			commands = append(commands, c)
		}
	}
	return commands
}

// isRunningAny reports whether a host has started one of the commands and not finished it.
func isRunningAny(v state.View, commands []*fleet.Command, id fleet.NodeID) bool {
	for _, c := range commands {
		if index, ok := state.TargetIndex(c, id); ok {
			if row := v.Invocation(c.ID, index); row != nil && row.State == fleet.InProgress {
				return true
			}
		}
	}
	return false
}
