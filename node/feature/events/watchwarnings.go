package events

// This file reports when a warning of "fleet status" appears (is raised) and disappears (is
// cleared). An operator can hide a warning with a silence.
//
// A raised warning is recorded in a condition, which is a key in the replicated state. Each poll
// compares the conditions with what the leader observes, and passes the differences to a debouncer,
// each with the time for which it must persist. debouncer.step returns those that are due. Each
// becomes a note, which adds a line to the audit trail and sets or deletes the condition.
//
// The key is "warning/CODE/HOST-OR-HASH". The value is a mark, such as "raised:", followed by the
// start of the message.

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/spec/warning"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Warning is a status warning about the fleet, or about one host.
type Warning struct {
	fleet.Warning
	Host      fleet.NodeID
	Others    []fleet.NodeID // the hosts that a warning about the fleet names
	Secondary bool           // not reported as a failure, because the root cause has its own event
	Lingers   bool           // the warning may be left over from a voter outage that has ended

	// Standing is set for a warning about unattended work, such as a maintenance window. Every voter
	// derives it from the state, and its message changes only when the problem does.
	Standing bool
	Owner    fleet.OperatorName // of that work
}

// key returns an identifier that stays stable when the numbers and hosts in the warning's
// message change. Fleet-wide warnings with the same code are told apart by their remedy, which
// names the voter, window or association.
func (w *Warning) key() string {
	const maxCodeLength, hashLength = 64, 20
	code := shorten.Text(strings.ReplaceAll(w.Code, "/", "_"), maxCodeLength)
	remedyHash := fleet.Sum([]byte(w.Remedy)).String()[:hashLength]
	subject := cmp.Or(string(w.Host), remedyHash)
	return warningPrefix + code + "/" + subject
}

// parseWarningKey returns an empty host for a warning about the fleet.
func parseWarningKey(key string) (code string, host fleet.NodeID) {
	code, subject, _ := strings.Cut(strings.TrimPrefix(key, warningPrefix), "/")
	if id, err := fleet.ParseNodeID(subject); err == nil {
		return code, id
	}
	return code, ""
}

// fromOlderRelease reports whether a key was written by release 0.3.0, which used a shorter hash. Its
// remedies were worded differently, so the same warning now has another key.
func fromOlderRelease(key string) bool {
	const oldHashLength = 16
	return len(path.Base(key)) == oldHashLength
}

// standingMark returns the mark in the condition of a standing warning. It changes with the message.
func (w *Warning) standingMark() string {
	return markStanding + fleet.Sum([]byte(w.Message)).String()[:8] + ":"
}

// isReportedBy reports whether a condition, which may be nil, records this warning. A standing
// warning is reported again when its message changes.
func (w *Warning) isReportedBy(c *state.Condition) bool {
	if c == nil {
		return false
	}
	return !w.Standing || strings.HasPrefix(c.Value, w.standingMark())
}

// warningNotes returns the notes that raise and clear warnings, and that delete expired silences.
func (t *term) warningNotes(v state.View, seen Observation) (notes []entry.Note) {
	silences, ended := v.Silences(seen.Time.UnixNano())
	for _, s := range ended {
		key, _ := state.SilenceCondition(s)
		notes = append(notes, forgetCondition(key))
	}

	present := firstWarningByKey(seen.Warnings)
	raised, lingering, silenced := t.raiseWaits(v, seen, present, warning.Silences(silences))
	notes = append(notes, silenced...)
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

// firstWarningByKey indexes warnings by their condition key. If several share a key, the first wins.
func firstWarningByKey(warnings []Warning) map[string]*Warning {
	byKey := map[string]*Warning{}
	for i := range warnings {
		if key := warnings[i].key(); byKey[key] == nil {
			byKey[key] = &warnings[i]
		}
	}
	return byKey
}

// raiseWaits returns how long each unreported warning must persist to be raised. The warnings that
// may be left over from a voter's outage are separate, so that their wait starts when it returns.
//
// It also returns the notes that delete the conditions of silenced warnings, so that those are
// raised again when the silence ends.
func (t *term) raiseWaits(
	v state.View, seen Observation, present map[string]*Warning, silences warning.Silences,
) (ordinary, lingering map[string]time.Duration, silenced []entry.Note) {
	ordinary = map[string]time.Duration{}
	lingering = map[string]time.Duration{}
	for i := range seen.Warnings {
		key := seen.Warnings[i].key()
		w := present[key]
		c := v.Condition(key)
		switch {
		case silences.Hide(w.Warning):
			if c != nil {
				silenced = append(silenced, forgetCondition(key))
			}
		case w.isReportedBy(c):
			// There is nothing new.
		case w.Lingers:
			lingering[key] = t.units(lingerAfter)
		default:
			ordinary[key] = t.units(raiseAfter)
		}
	}
	return ordinary, lingering, silenced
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

	note := t.beginConditionNote(key, a)
	if w.Standing {
		// Such a warning returns only when an operator changes the fleet, so it never counts as flapping.
		delete(note.Activity.Detail, "Flapping")
		note.Activity.Detail["Owner"] = string(w.Owner)
		note.Activity.Detail["Subject"] = w.Subject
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
