package statemanager

// This file computes when an association runs next on this host.
//
// An association is a job that hosts apply once, at each boot, or on a schedule. The voters (the
// servers that hold the fleet's state) send the host a list that assigns it one revision of each.
// A new revision first arrives as the command of a rollout, and is assigned only if that rollout
// passes. So the host's most recent run ("last") can differ from its last finished run of the
// assigned revision ("own").

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

const (
	retryAfter = 5 * time.Minute

	lateAfter = association.LateAfter

	// After applying a rollout, a host stops running the previous revision until it learns whether
	// the rollout passed. suspendOffline limits that wait, measured from the last contact with the
	// voters.
	suspendOffline = time.Hour
)

// timetable is the parsed schedule of an assignment.
type timetable struct {
	*association.Timetable // nil unless it recurs

	err      error
	revision string
	since    time.Time // when this agent learned of the revision

	checkFailed time.Time // when mayStart could not rule out an earlier run; may be zero
}

// situation holds the inputs for scheduling an assignment.
type situation struct {
	*association.Assignment

	host      fleet.NodeID
	epoch     uint32 // the list's epoch
	timetable timetable
	record    *record // may be nil
	boot      string
	listing   listing // the hosts that the job lists
	slot      backSlot
	freezes   association.Freezes
	now       time.Time
	confirmed time.Time // when k voters last confirmed the list; may be zero
}

const reasonUndoing = "the host is undoing a change that was not activated"

// noNextRun is the planned time of an association that this host will not start.
var noNextRun time.Time

// plan returns the time of the next run, or zero if none is scheduled. If the host's current
// status cannot be inferred from its last result, unknown gives the reason.
func (s *situation) plan() (next time.Time, unknown string) {
	last := s.record.last()            // of any revision, and perhaps still in progress
	own := s.record.lastOf(s.Revision) // the last finished run of the assigned revision

	// A Problem keeps a host from running an assignment. The voters therefore also use that field to mark
	// the associations whose runs they start. FirstRunAllowed lets the host make up for a missed first run.
	runByVoters := s.Problem == association.VotersInstall || s.Problem == association.FirstRunAllowed
	catchesUp := s.Problem == association.FirstRunAllowed && own == nil

	// In these cases, the host starts no run itself.
	switch {
	case s.Problem != "" && !runByVoters:
		return noNextRun, s.Problem
	case s.timetable.err != nil:
		return noNextRun, "this agent cannot read the schedule: " + s.timetable.err.Error()
	case s.Paused:
		return noNextRun, "the association is paused"
	case runByVoters && !catchesUp:
		return noNextRun, s.missedRollout(own)
	}

	if until := s.suspendedUntil(last); until.After(s.now) {
		return until, "the host applied a change whose rollout is still in progress"
	}

	if s.Schedule.OnlyAtCron {
		return s.skipFrozen(s.planNextScheduled(own))
	}

	needsResult := own == nil || own.Retry
	if needsResult && s.awaitsRecheck() {
		recheck := s.timetable.checkFailed.Add(recheckAfter)
		if s.record.forgotten() { // the host knows that it has lost its record of earlier runs
			return recheck, reasonForgotten
		}
		return recheck, "waiting for the voters to confirm that it has not run before"
	}
	if own == nil {
		return s.now, "it has not run yet"
	}
	return s.planRepeat(last, own)
}

// awaitsRecheck reports whether the host must ask the voters again before it runs. A "once" association
// starts only after they confirm that it has never run here, and the last such check has failed.
// A failure in the future is ignored, because the clock was set back since.
func (s *situation) awaitsRecheck() bool {
	failedAt := s.timetable.checkFailed
	return !failedAt.IsZero() && !failedAt.After(s.now)
}

// planRepeat is plan for a revision that has already run. It first looks for events that make the
// result of that run obsolete.
func (s *situation) planRepeat(last, own *run) (next time.Time, unknown string) {
	rebooted := own.Boot != s.boot
	ranOtherRevision := last != nil && last.Revision != s.Revision
	listedHostsChanged := s.listing.fingerprint != "" && s.listing.fingerprint != own.Groups

	switch {
	case s.Schedule.Expression == fleet.ScheduleBoot && rebooted:
		return s.now, "it has not run since the host booted"
	case s.Schedule.Expression == fleet.ScheduleOnce && s.record.Lost != nil && ranOtherRevision:
		return noNextRun, "the version that the host last ran was lost in a restore; store it again, or apply this version with fleet state run"
	case s.needsSlot() && !s.slot.held:
		return noNextRun, s.waitForSlot()
	case s.Schedule.Recurs() && ranOtherRevision:
		return s.now, reasonUndoing
	case s.Schedule.Recurs() && listedHostsChanged:
		return s.afterListChange(own), "the hosts that its templates list have changed"
	case s.inFuture(own) && (own.Retry || s.Schedule.Recurs()):
		return s.skipFrozen(s.afterClockChange(own), "")
	}
	return s.skipFrozen(s.planAfter(own))
}

// planAfter is plan for the ordinary case: the next scheduled time after a run, or its retry if
// that comes first.
func (s *situation) planAfter(own *run) (next time.Time, unknown string) {
	if s.Schedule.Recurs() {
		next = s.timetable.Next(s.host, s.Name, own.endTime())
	}

	if own.Retry {
		retry := own.endTime().Add(retryAfter)
		if next.IsZero() || retry.Before(next) {
			next = retry
		}
	}

	if !next.IsZero() && s.now.Sub(next) > lateAfter {
		unknown = "a scheduled run is overdue"
	}
	return next, unknown
}

// afterListChange returns when to run with the hosts that the job lists now; see moves.go.
func (s *situation) afterListChange(own *run) time.Time {
	if !s.listing.damped || s.inFuture(own) {
		return s.now
	}

	afterPause := own.endTime().Add(movePause)
	if scheduled, _ := s.planAfter(own); !scheduled.IsZero() && scheduled.Before(afterPause) {
		return scheduled
	}
	return afterPause
}

// inFuture reports whether the clock was set back after a run.
func (s *situation) inFuture(r *run) bool { return r.endTime().After(s.now.Add(lateAfter)) }

// afterClockChange plans from the last run that is not in the future.
func (s *situation) afterClockChange(own *run) time.Time {
	if own.Retry {
		return s.now
	}
	for _, r := range slices.Backward(s.record.Runs) {
		if r.Revision == s.Revision && !r.isOpen() && !s.inFuture(&r) {
			return s.timetable.Next(s.host, s.Name, r.endTime())
		}
	}
	return s.now
}

// missedRollout returns why the last run that the voters started on this host is not
// current, or "".
func (s *situation) missedRollout(own *run) string {
	neverRan := "the voters have not started this version on this host yet"
	overdue := "the host has no result of the last scheduled run"
	if s.Job.IsZero() { // only patch installations have no job
		neverRan = "this version has not installed patches on this host yet"
		overdue = "the host has not run the last scheduled installation"
	}

	if own == nil {
		return neverRan
	}
	if s.Schedule.Recurs() && !own.isOpen() {
		due := s.timetable.Due(own.endTime())
		switch {
		case due.IsZero() || due.After(s.now):
		case s.now.Sub(due) > lateAfter:
			return s.whyMissed(due, overdue)
		default:
			return s.whyMissed(due, "") // without a freeze, the run may yet arrive
		}
	}
	return ""
}

// suspendedUntil returns the end of the suspension caused by a run of another revision, or zero.
// Running the assigned revision during a rollout would undo the change that is being rolled out.
func (s *situation) suspendedUntil(last *run) time.Time {
	if last == nil || !last.Rollout || last.Revision == s.Revision {
		return time.Time{}
	}
	rolloutEnded := last.Sent <= s.Settled // Settled is when the association's last rollout ended
	if rolloutEnded || s.inFuture(last) {
		return time.Time{}
	}
	if last.Epoch < s.epoch { // a restored fleet does not continue that rollout
		return time.Time{}
	}

	// Each confirmation of the unchanged list extends the wait, for as long as a rollout can take.
	until := last.endTime()
	if s.confirmed.After(until) {
		until = s.confirmed
	}
	if limit := last.endTime().Add(association.RolloutTime); until.After(limit) {
		until = limit
	}
	return until.Add(suspendOffline)
}

// planNextScheduled plans the next scheduled run, without catching up on missed ones.
func (s *situation) planNextScheduled(own *run) (next time.Time, unknown string) {
	// Search from when the host learned of the revision, but skip the times that count as missed.
	from := s.timetable.since
	earliest, latest := s.now.Add(-lateAfter), s.now.Add(lateAfter)
	if from.Before(earliest) || from.After(latest) { // from is in the future if the clock was set back
		from = earliest
	}

	if own == nil {
		return s.timetable.Next(s.host, s.Name, from), "its first scheduled time has not come"
	}

	lastEnd := own.endTime()
	due := s.timetable.Next(s.host, s.Name, lastEnd)
	if missed := !due.IsZero() && !due.After(from); missed {
		return s.timetable.Next(s.host, s.Name, from), s.whyMissed(due, "the host missed the last scheduled run")
	}

	if lastEnd.After(from) && !s.inFuture(own) {
		from = lastEnd // do not repeat the run that has just ended
	}
	return s.timetable.Next(s.host, s.Name, from), ""
}

func (rec *Reconciler) situationLocked(a *association.Assignment) *situation {
	return &situation{
		Assignment: rec.asRunLocked(a),
		host:       rec.host.ID(),
		epoch:      rec.list.Epoch,
		timetable:  rec.timetables[a.Name],
		record:     rec.records[a.Name],
		boot:       rec.boot,
		listing:    rec.listings[a.Name],
		slot:       rec.slots[a.Name],
		freezes:    rec.freezes[a.Name],
		now:        rec.host.Now().Round(0), // compare by the wall clock only
		confirmed:  rec.confirmedAtLocked(),
	}
}
