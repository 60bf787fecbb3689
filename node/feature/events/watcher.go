package events

// The Raft log does not record that a host is offline or that "fleet status" shows a warning. The
// leader therefore polls for both, and reports when each problem starts and ends.
//
// A problem that has been reported is stored as a condition: a key and value in the replicated state,
// which keeps a new leader from reporting it again. Each poll compares what it observes with the
// conditions. A difference goes to a debouncer, with the time for which it must persist. Once it has,
// the leader commits a note, which adds a line to the audit trail and sets or deletes the condition.

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/lib/sleep"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Observation is what "fleet status" would show an administrator.
type Observation struct {
	Offline  map[fleet.NodeID]time.Time // with the last heartbeat; zero if no voter has had one
	Warnings []Warning
	Time     time.Time // the wall clock, by which silences end
}

// Warning is a status warning about the fleet, or about one host.
type Warning struct {
	fleet.Warning
	Host      fleet.NodeID
	Others    []fleet.NodeID // the hosts that a warning about the fleet names
	Secondary bool           // not reported as a failure, because the root cause has its own event
	Lingers   bool           // the warning may be left over from a voter outage that has ended

	// Standing is set for a warning about standing work. Every voter derives it from the state,
	// and its message changes only when the problem does.
	Standing bool
	Owner    fleet.OperatorName // of that work
}

// key returns an identifier that stays stable when the numbers and hosts in the warning's
// message change. Fleet-wide warnings with the same code are told apart by their remedy, which
// names the voter, window or association.
func (w *Warning) key() string {
	code := shorten.Text(strings.ReplaceAll(w.Code, "/", "_"), 64)
	subject := cmp.Or(string(w.Host), fleet.Sum([]byte(w.Remedy)).String()[:20])
	return warningPrefix + code + "/" + subject
}

// standingMark returns the mark in the condition of a standing warning. It changes with the message.
func (w *Warning) standingMark() string {
	return markStanding + fleet.Sum([]byte(w.Message)).String()[:8] + ":"
}

// fromOlderRelease reports whether a key was written by release 0.3.0, which used a shorter hash. Its
// remedies were worded differently, so the same warning now has another key.
func fromOlderRelease(key string) bool {
	const oldHashLength = 16
	return len(path.Base(key)) == oldHashLength
}

// Condition keys are "lost/HOST" and "warning/CODE/HOST-OR-HASH". The value is a mark,
// followed for a warning by the start of its message.
const (
	lostPrefix    = "lost/"
	warningPrefix = "warning/"

	markRaised   = "raised:"
	markFlapping = "flapping:"
	markStanding = "standing-" // followed by a hash of the message, and a colon
)

// Times, in thirds of the heartbeat interval. By default that unit is 5 seconds.
const (
	idlePoll = 6 // interval between observations
	busyPoll = 2 // interval while a change is about to be reported

	settle      = 4   // how long a host must stay offline or online; more than the spread of heartbeats
	longestHold = 4   // longest extra wait to batch further hosts
	raiseAfter  = 12  // how long a warning must persist before it is reported
	clearAfter  = 24  // how long a warning must be absent before it is cleared
	lingerAfter = 60  // replaces raiseAfter for a warning that may be left over from a voter's outage
	warmUp      = 12  // until a new leader has heard from all hosts
	gracePeriod = 120 // grace period for a reboot in a window, a first heartbeat, or a new leader's own warnings
	flapping    = 360 // a problem that recurs within this time must then be absent as long
)

// Watcher is the part of the leader that reports lost hosts and status warnings.
type Watcher struct {
	Store     func() *state.Store
	Observe   func(context.Context, *state.Store) (Observation, error)
	Commit    func(context.Context, []entry.Note) error
	Stamp     func() time.Time // fleet time
	Heartbeat time.Duration
	Log       *slog.Logger
}

// Run does nothing: only a leader watches.
func (w *Watcher) Run(context.Context) error { return nil }

// Lead reports changes until ctx is done.
func (w *Watcher) Lead(ctx context.Context) {
	t := &term{Watcher: w, began: time.Now(), ended: map[string]time.Time{}}
	batches := []*debouncer{&t.lost, &t.back, &t.raised, &t.lingering, &t.cleared}
	for _, d := range batches {
		d.gather = t.units(settle)
		d.longest = t.units(longestHold)
	}

	pause := t.units(idlePoll)
	for sleep.For(ctx, pause) {
		if err := t.observeAndCommit(ctx); err != nil && ctx.Err() == nil {
			w.Log.Warn("cannot report lost hosts and warnings", "err", err)
		}

		pause = t.units(idlePoll)
		for _, d := range batches {
			if d.readyBy(time.Now().Add(t.units(idlePoll))) {
				pause = t.units(busyPoll)
			}
		}
	}
}

// term is the leader's in-memory state, in addition to the committed conditions.
type term struct {
	*Watcher
	began time.Time
	ended map[string]time.Time // when conditions were recently cleared

	// Each kind of change is batched separately.
	lost, back                 debouncer // hosts
	raised, lingering, cleared debouncer // warnings
}

// units converts one of the time constants above to a duration.
func (t *term) units(n int) time.Duration { return t.Heartbeat * time.Duration(n) / 3 }

// notBefore returns wait, extended if necessary so that it ends at least age after the start
// of the term. Both are time constants from above.
func (t *term) notBefore(age, wait int) time.Duration {
	return max(t.units(wait), t.units(age)-time.Since(t.began))
}

// observeAndCommit observes the fleet once, and commits the changes that are due.
func (t *term) observeAndCommit(ctx context.Context) error {
	store := t.Store().Snapshot()
	if store.Features() < entry.AuditLevel {
		return nil
	}
	seen, err := t.Observe(ctx, store)
	if err != nil {
		return err
	}

	maps.DeleteFunc(t.ended, func(_ string, at time.Time) bool { return time.Since(at) > t.units(flapping) })
	return t.Commit(ctx, append(t.hostNotes(store.View, seen), t.warningNotes(store.View, seen)...))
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

// forgetCondition returns a note that deletes a condition without an event.
func forgetCondition(key string) entry.Note { return entry.Note{Condition: key} }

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
		id := fleet.NodeID(strings.TrimPrefix(key, lostPrefix))
		d := map[string]string{}
		if last := seen.Offline[id]; !last.IsZero() {
			d["LastSeen"] = last.UTC().Format(time.RFC3339)
		}
		a := fleet.Activity{Action: fleet.ActionHostLost, Target: string(id), Hosts: raftfsm.AuditHosts(v, id), Detail: d}
		notes = append(notes, t.beginConditionNote(key, a))
	}
	for _, key := range t.back.step(now, back) {
		id := fleet.NodeID(strings.TrimPrefix(key, lostPrefix))
		a := fleet.Activity{Action: fleet.ActionHostBack, Target: string(id), Hosts: raftfsm.AuditHosts(v, id)}
		notes = append(notes, t.endConditionNote(v.Condition(key), a))
	}
	return notes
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

// warningNotes returns the notes that raise and clear warnings, and that delete expired silences.
func (t *term) warningNotes(v state.View, seen Observation) (notes []entry.Note) {
	silences, ended := v.Silences(seen.Time.UnixNano())
	for _, s := range ended {
		key, _ := state.SilenceCondition(s)
		notes = append(notes, forgetCondition(key))
	}

	present := map[string]*Warning{} // the first warning with each key
	raised := map[string]time.Duration{}
	lingering := map[string]time.Duration{} // separate, so that the wait starts when the voter returns
	for i := range seen.Warnings {
		key := seen.Warnings[i].key()
		if present[key] == nil {
			present[key] = &seen.Warnings[i]
		}

		w := present[key]
		c := v.Condition(key)
		switch {
		case warning.Silences(silences).Hide(w.Warning):
			if c != nil { // so that it is raised again when the silence ends
				notes = append(notes, forgetCondition(key))
			}
		case w.isReportedBy(c):
			// There is nothing new.
		case w.Lingers:
			lingering[key] = t.units(lingerAfter)
		default:
			raised[key] = t.units(raiseAfter)
		}
	}

	cleared, obsolete := t.clearWaits(v, seen, present)
	notes = append(notes, obsolete...)

	now := time.Now()
	due := slices.Concat(t.raised.step(now, raised), t.lingering.step(now, lingering))
	for _, key := range due {
		notes = append(notes, t.raiseWarningNote(v, key, present[key]))
	}
	for _, key := range t.cleared.step(now, cleared) {
		activity := warningActivity(v, fleet.ActionWarningCleared, key)
		notes = append(notes, t.endConditionNote(v.Condition(key), activity))
	}
	return notes
}

// isReportedBy reports whether a condition, which may be nil, records this warning. A standing
// warning is reported again when its message changes.
func (w *Warning) isReportedBy(c *state.Condition) bool {
	if c == nil {
		return false
	}
	return !w.Standing || strings.HasPrefix(c.Value, w.standingMark())
}

// clearWaits returns how long each reported warning that is no longer present must stay absent
// to be cleared. It also returns the notes that delete the warnings of removed hosts.
func (t *term) clearWaits(v state.View, seen Observation, present map[string]*Warning) (cleared map[string]time.Duration, obsolete []entry.Note) {
	codes := map[string]bool{}
	for i := range seen.Warnings {
		codes[seen.Warnings[i].Code] = true
	}

	cleared = map[string]time.Duration{}
	for _, c := range v.Conditions(warningPrefix) {
		code, host := parseWarningKey(c.Key)
		_, offline := seen.Offline[host]
		switch {
		case host != "" && v.Node(host) == nil:
			obsolete = append(obsolete, forgetCondition(c.Key))
		case present[c.Key] != nil:
			// The warning still applies.
		case offline:
			// It may still apply: nothing is known about an offline host.
		case host != "", strings.HasPrefix(c.Value, markStanding):
			// Any leader would see these warnings, so their absence is reliable.
			cleared[c.Key] = t.clearDelay(c, t.units(clearAfter))
		case fromOlderRelease(c.Key) && codes[code]:
			// The same warning may be present under a new key.
		default:
			// Give a new leader time to rediscover the previous leader's warnings.
			cleared[c.Key] = t.clearDelay(c, t.notBefore(gracePeriod, clearAfter))
		}
	}
	return cleared, obsolete
}

// raiseWarningNote returns the note that reports a warning.
func (t *term) raiseWarningNote(v state.View, key string, w *Warning) entry.Note {
	a := warningActivity(v, fleet.ActionWarning, key)
	if len(w.Others) > 0 {
		a.Hosts = raftfsm.AuditHosts(v, w.Others[:min(len(w.Others), entry.MaxLineHosts)]...)
	}
	a.Detail = map[string]string{"Message": w.Message, "Remedy": w.Remedy}
	if w.Secondary {
		a.Detail["Secondary"] = "true"
	}

	note := t.beginConditionNote(key, a) // shares a.Detail
	if w.Standing {
		delete(a.Detail, "Flapping") // it returns only when someone changes the fleet
		a.Detail["Owner"] = string(w.Owner)
		a.Detail["Subject"] = w.Subject
		note.Value = shorten.Text(w.standingMark()+w.Message, entry.MaxConditionValue)
	}
	return note
}

func warningActivity(v state.View, action, key string) fleet.Activity {
	code, host := parseWarningKey(key)
	a := fleet.Activity{Action: action, Target: code}
	if host != "" {
		a.Hosts = raftfsm.AuditHosts(v, host)
	}
	return a
}

// parseWarningKey returns an empty host for a warning about the fleet.
func parseWarningKey(key string) (code string, host fleet.NodeID) {
	code, subject, _ := strings.Cut(strings.TrimPrefix(key, warningPrefix), "/")
	if id, err := fleet.ParseNodeID(subject); err == nil {
		return code, id
	}
	return code, ""
}

// clearDelay returns how long a condition must be absent before it is cleared.
func (t *term) clearDelay(c *state.Condition, usual time.Duration) time.Duration {
	if strings.HasPrefix(c.Value, markFlapping) {
		return t.units(flapping)
	}
	return usual
}

// beginConditionNote returns the note that reports a and sets a condition. If that condition ended recently,
// it marks the condition and a.Detail as flapping.
func (t *term) beginConditionNote(key string, a fleet.Activity) entry.Note {
	mark := markRaised
	if !t.ended[key].IsZero() {
		mark = markFlapping
		a.Detail["Flapping"] = "true"
	}
	a.Kind = fleet.AuditEvent
	return entry.Note{Activity: a, Condition: key, Value: shorten.Text(mark+a.Detail["Message"], entry.MaxConditionValue)}
}

// endConditionNote returns the note that reports a and deletes a condition. It records the time, so that
// beginConditionNote can detect flapping.
func (t *term) endConditionNote(c *state.Condition, a fleet.Activity) entry.Note {
	t.ended[c.Key] = time.Now()
	_, message, _ := strings.Cut(c.Value, ":")
	a.Kind = fleet.AuditEvent
	a.Detail = map[string]string{"Message": message, "Since": time.Unix(0, c.Since).UTC().Format(time.RFC3339)}
	return entry.Note{Activity: a, Condition: c.Key}
}
