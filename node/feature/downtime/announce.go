package downtime

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/engine"
	"fleet/node/feature/patchrun"
	"fleet/node/fleet"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file emits the events that precede a maintenance window and follow a patch run.
//
// The functions here run repeatedly, but each event must be emitted only once. They return notes
// for the caller to commit to the Raft log. A note carries the event and also sets a condition, a
// key-value pair in the replicated state, from which later calls see that the event was emitted.

const (
	reportedKey    = state.PatchReportedCondition
	upcomingPrefix = "window-upcoming/" // followed by LEAD/WINDOW; value: the announced start time

	// reportDelay is the wait before the end of a run is announced. It gives the inventory time to
	// catch up, and a client time to send the command that follows its canaries.
	reportDelay = 10 * time.Second
	firstReport = 10 * time.Minute // how far back to look if no run has been announced yet
)

// announceEndedRuns returns a note for each patch run that has ended, and for each host that such a
// run failed to patch. more reports whether the caller must keep checking, because a run is open or
// its announcement is not committed yet.
func (g *Gate) announceEndedRuns(ctx context.Context, v state.View) (notes []entry.Note, more bool) {
	now := g.host.Stamp()
	var lastAnnouncedEnd int64
	if _, err := fmt.Sscan(v.ConditionValue(reportedKey), &lastAnnouncedEnd); err != nil {
		lastAnnouncedEnd = now.Add(-firstReport).UnixNano()
	}

	invocationsOf := func(c *fleet.Command) ([]fleet.Invocation, error) { return g.invocationsOf(ctx, v, c) }

	// Announce the runs in the order in which they ended, because reportedKey keeps only the last.
	runs := patchrun.Since(v, lastAnnouncedEnd)
	slices.SortFunc(runs, func(a, b *patchrun.Run) int { return cmp.Compare(a.Ended, b.Ended) })
	for _, r := range runs {
		if r.Ended == 0 {
			continue // still running
		}

		counts := map[string]int{}
		for _, h := range r.Hosts(v, invocationsOf) {
			counts[h.Outcome]++
			if newlyUnreached(v, r, h) {
				key := state.PatchUnreachedPrefix + string(h.InstanceId)
				notes = append(notes, conditionNote(key, fmt.Sprint(r.Started, " ", r.ID)))
			}
		}
		if r.Ended < now.Add(-reportDelay).UnixNano() {
			notes = append(notes, runEndNote(r, counts))
		}
	}

	more = len(runs) > 0 || slices.ContainsFunc(v.OpenCommands(), func(c *fleet.Command) bool { return g.isInstallCommand(v, c) })
	return notes, more
}

func (g *Gate) invocationsOf(ctx context.Context, v state.View, c *fleet.Command) ([]fleet.Invocation, error) {
	if c.History != nil { // the invocations were archived, and are no longer in the state
		return g.host.History(ctx, c)
	}
	return v.Invocations(c.ID), nil
}

// newlyUnreached reports whether a run failed to patch an enrolled host, and that is not yet recorded.
func newlyUnreached(v state.View, r *patchrun.Run, h fleet.PatchRunHost) bool {
	if h.Outcome == fleet.PatchSuccess || h.Outcome == fleet.PatchIncomplete {
		return false
	}
	recorded, _ := v.PatchUnreached(h.InstanceId)
	return recorded < r.Started && v.Node(h.InstanceId) != nil
}

// runEndNote returns the event for the end of a run. counts has the number of hosts by outcome.
func runEndNote(r *patchrun.Run, counts map[string]int) entry.Note {
	n := conditionNote(reportedKey, fmt.Sprint(r.Ended, " ", r.ID))
	n.Activity = fleet.Activity{
		Kind:   fleet.AuditEvent,
		Action: fleet.ActionPatchReport,
		Target: r.ID,
		Detail: map[string]string{"Window": r.Window()},
	}
	for outcome, count := range counts {
		n.Detail[outcome] = strconv.Itoa(count)
	}

	if r.Undo() {
		n.Detail["Undo"] = "true"
	}
	if r.Execution != nil {
		n.Detail["Reason"] = r.Execution.Reason
	}
	return n
}

// liveDefinitions returns all definitions of a type that have not been removed.
func liveDefinitions(v state.View, typ string) []*fleet.Definition {
	const anyPrefix, fromStart, noLimit = "", "", 0
	all := v.Definitions(typ, anyPrefix, fromStart, noLimit)
	return slices.DeleteFunc(all, func(d *fleet.Definition) bool { return d.Newest().Removed })
}

// leadTimes returns how long before a window the notifications want to announce it.
func leadTimes(v state.View) map[time.Duration]bool {
	leads := map[time.Duration]bool{}
	for _, d := range liveDefinitions(v, fleet.NotificationType) {
		n, err := notification.Parse(v.DefinedContent(d.Newest().Content))
		if err == nil && slices.Contains(n.On, notification.WindowUpcoming) {
			leads[notification.Lead(n)] = true
		}
	}
	return leads
}

// announceWindows announces the next run of each window, once for each lead time that a notification has.
func announceWindows(v state.View, now time.Time) (notes []entry.Note) {
	current := map[string]bool{}
	for lead := range leadTimes(v) {
		for _, d := range liveDefinitions(v, fleet.WindowType) {
			key := fmt.Sprint(upcomingPrefix, lead, "/", d.Name)
			current[key] = true
			if note, due := upcomingNote(v, d, key, lead, now); due {
				notes = append(notes, note)
			}
		}
	}

	// Remove the conditions of windows and lead times that no longer exist, by giving them an empty value.
	for _, c := range v.Conditions(upcomingPrefix) {
		if !current[c.Key] {
			notes = append(notes, conditionNote(c.Key, ""))
		}
	}
	return notes
}

// upcomingNote returns the announcement of the next run of window d. The announcement is due if the
// run will start within lead, and the condition named key does not have that start time yet.
func upcomingNote(v state.View, d *fleet.Definition, key string, lead time.Duration, now time.Time) (note entry.Note, due bool) {
	w, calendar, err := engine.Calendar(v, d.Newest())
	if err != nil || len(w.Tasks) == 0 || v.Paused(d.Type, d.Name) {
		return entry.Note{}, false // fleet status warns of a window that cannot run
	}

	start := calendar.Next(now)
	if start.IsZero() || start.Sub(now) > lead {
		return entry.Note{}, false
	}
	note = conditionNote(key, start.UTC().Format(time.RFC3339))
	announced := v.ConditionValue(key) == note.Value
	if announced || engine.BlockingFreeze(v, d.Name, start) != "" {
		return entry.Note{}, false
	}

	note.Activity = fleet.Activity{
		Kind:   fleet.AuditEvent,
		Action: fleet.ActionWindowUpcoming,
		Target: d.Name,
		Detail: map[string]string{
			"Start": note.Value,
			"Local": start.Format(window.TimeLayout),
			"Lead":  lead.String(),
			"Plan":  describeWindow(v, d.Newest(), w, now),
		},
	}
	return note, true
}

// describeWindow says what a window will do, or why it cannot run.
func describeWindow(v state.View, version *fleet.DefinitionVersion, w *fleet.Window, now time.Time) string {
	owner, err := v.ActiveOwner(version, now.UnixNano())
	if err == nil {
		err = engine.Check(v, w, owner)
	}
	if err != nil {
		return "it cannot run: " + err.Error()
	}

	var tasks []string
	hosts := engine.CountTaskHosts(v, w, owner)
	for _, t := range w.Tasks {
		text := fmt.Sprintf("task %s (hosts: %d)", t.Name, hosts[t.Name])
		if t.Patch == fleet.PatchInstall && !slices.Contains(t.Parameters["RebootOption"], "NoReboot") {
			text += " may reboot them"
		}
		tasks = append(tasks, text)
	}
	return "for " + w.Duration + ", " + strings.Join(tasks, ", ")
}
