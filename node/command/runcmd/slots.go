package runcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// This file schedules commands on a busy host. MaxParallel commands run at once, plus one for
// each operator who has none running, so one operator's long commands cannot starve another's.
// The next command comes from the operator with the fewest running. After a restart, the agent
// no longer knows who sent each command.
//
// Attended commands, which serve a connected client, use no concurrency slot, so open shells
// block neither commands nor other shells.
//
// Two things can hold back a command even if a slot is free: a step that needs exclusive access to
// the host, and a patch installation, which is said to own the host while it runs.

// queued is the scheduling state of an unfinished command.
type queued struct {
	operator fleet.OperatorName // empty if unknown
	deadline int64              // start deadline in fleet time; 0 if none applies
	runs     bool               // started by an earlier agent, so it needs no slot
	attended bool               // serves a connected client
	claim    claim              // whether it is a patch installation, waits for one, or ignores them
	yielding bool               // it is a patch installation that waits for earlier work to end
	waiting  string             // what it waits for, for display

	awaitedAssociation string // the association whose local run it may be waiting for; see rebootwait.go
}

// queuedOf returns the scheduling state for a journal entry. If the ticket cannot be parsed, a
// worker reports the error later.
func queuedOf(e *journal.Entry) queued {
	if e.Starts > 0 {
		return queued{runs: true}
	}
	if t, err := ticket.ParseUnverified(e.Ticket); err == nil {
		return queued{deadline: t.NotAfter}
	}
	return queued{}
}

// nextLocked returns the queue index of the next command that may start, or -1.
func (r *Runner) nextLocked() int {
	attended := r.countAttendedLocked()
	running := map[fleet.OperatorName]int{}
	for k := range r.running {
		if q := r.known[k]; !q.attended {
			running[q.operator]++
		}
	}
	installing := r.ownerLocked() != ""
	slotsFull := len(r.running)-attended >= r.cfg.MaxParallel

	next := -1
	fewest := 0 // running commands of the operator of next
	for i, k := range r.queue {
		q := r.known[k]

		// These cases do not depend on the slots.
		switch {
		case r.waitsForExclusiveLocked(q):
			continue
		case q.runs: // it resumes after an agent restart
			return i
		case installing && q.claim != claimNone:
			continue // it waits for the patch installation
		case q.attended: // checkSessionLimit has admitted it
			return i
		}

		extraSlot := q.operator != "" && running[q.operator] == 0
		if slotsFull && !extraSlot {
			continue
		}
		if next < 0 || running[q.operator] < fewest {
			next = i
			fewest = running[q.operator]
		}
	}
	return next
}

// waitsForExclusiveLocked reports whether a step with exclusive access keeps a command from
// starting. Attended commands still start while that step waits for unattended ones.
func (r *Runner) waitsForExclusiveLocked(q queued) bool {
	if r.exclusiveWake == nil { // no step holds or awaits exclusive access
		return false
	}
	return !q.attended || r.attendedBlocked
}

// countAttendedLocked returns the number of running attended commands.
func (r *Runner) countAttendedLocked() (n int) {
	for k := range r.running {
		if r.known[k].attended {
			n++
		}
	}
	return n
}

// hasCommandFromLocked reports whether an operator has an unfinished command on this host.
func (r *Runner) hasCommandFromLocked(operator fleet.OperatorName) bool {
	for _, q := range r.known {
		if q.operator == operator {
			return true
		}
	}
	return false
}

// describeSlotsLocked returns a human-readable description of what occupies the concurrency slots.
func (r *Runner) describeSlotsLocked() string {
	if owner := r.ownerLocked(); owner != "" {
		return fmt.Sprintf("command %s is installing patches on this host", owner)
	}

	running := map[string]int{}
	for k := range r.running {
		running[cmp.Or(string(r.known[k].operator), "others")]++
	}
	busiestFirst := func(a, b string) int { return cmp.Or(running[b]-running[a], strings.Compare(a, b)) }

	var all []string
	for _, operator := range slices.SortedFunc(maps.Keys(running), busiestFirst) {
		all = append(all, fmt.Sprintf("%d from %s", running[operator], operator))
	}
	return fleet.ReasonBusy + ": " + strings.Join(all, ", ")
}

// overdueCommandsLocked returns the queued commands whose start deadline has passed, and the earliest
// deadline of the rest.
func (r *Runner) overdueCommandsLocked(now int64) (late map[journal.Key]int64, next int64) {
	late = map[journal.Key]int64{}
	for _, k := range r.queue {
		deadline := r.known[k].deadline
		if release := r.turns[k]; release != nil { // a staged command's order to start has its own deadline
			deadline = min(deadline, release.deadline)
		}
		switch {
		case deadline == 0: // it has already started, or a worker will report its invalid ticket
		case now > deadline:
			late[k] = deadline
		case next == 0 || deadline < next:
			next = deadline
		}
	}
	return late, next
}

// expireQueued fails a command that did not get a concurrency slot in time.
func (r *Runner) expireQueued(ctx context.Context, k journal.Key, reason string) {
	r.mu.Lock()
	why := r.describeSlotsLocked()
	var code fleet.ReasonCode
	if r.ownerLocked() == "" { // more slots would not help while patches are being installed
		code = fleet.HostBusy
	}
	r.mu.Unlock()
	r.expire(ctx, k, reason+"; "+why, code)
}
