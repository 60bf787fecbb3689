package inventorydb

// Hosts run an association on their own schedule, so the voters record no run that a host has missed.
// This file finds the hosts that have missed a patch scan in that way. For the scans of windows, see
// whyScanSuperseded.

import (
	"time"

	"github.com/ncruces/go-sqlite3"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/raftfsm/state"
)

// scanLateAfter is how long after its scheduled time a scan counts as missed.
const scanLateAfter = 10 * time.Minute

// scanSchedule is the schedule of an association that scans for patches.
type scanSchedule struct {
	name      string
	since     time.Time // when its version was stored
	timetable *association.Timetable
	continued *fleet.Association // nil unless it has ContinueFrom
}

// next returns when a host's first scan after t is due, or zero.
func (s *scanSchedule) next(host fleet.NodeID, t time.Time) time.Time {
	if s.continued != nil { // the voters start all hosts together
		return s.timetable.Due(association.IntervalStart(s.continued, t))
	}
	return s.timetable.Next(host, s.name, t)
}

// scanSchedules has the schedules for which a host reports no current result.
type scanSchedules map[fleet.NodeID][]*scanSchedule

// doubtfulScanSchedules reads the schedules from the hosts' current reports.
func (q *queryRun) doubtfulScanSchedules() (scanSchedules, error) {
	query := `
		SELECT node, Name
		FROM row_association
		CROSS JOIN has_association USING ("row id")
		CROSS JOIN host ON id = "host id"
		WHERE Status = 'Unknown' AND "end day" IS NULL AND ` + q.onlyHostsCondition()

	byHost := scanSchedules{}
	byName := map[string]*scanSchedule{}
	err := q.db.run(query, func(s *sqlite3.Stmt) error {
		host, name := fleet.NodeID(s.ColumnText(0)), s.ColumnText(1)
		schedule, known := byName[name]
		if !known {
			schedule = findScanSchedule(q.request.Store, name)
			byName[name] = schedule
		}
		if schedule != nil {
			byHost[host] = append(byHost[host], schedule)
		}
		return nil
	})
	return byHost, err
}

// findScanSchedule returns nil unless an association scans for patches repeatedly, and is not paused.
func findScanSchedule(store *state.Store, name string) *scanSchedule {
	version := store.Newest(fleet.AssociationType, name)
	if version == nil || store.Paused(fleet.AssociationType, name) {
		return nil
	}
	a, err := association.Parse(store.DefinedContent(version.Content))
	if err != nil || !engine.ScansPatches(&association.Rollout(a).Tasks[0]) {
		return nil // fleet status warns of an association that cannot be read
	}

	since := time.Unix(0, version.Stamp)
	timetable, err := association.TimetableOf(association.ScheduleOf(a), since)
	if err != nil || timetable == nil {
		return nil
	}

	schedule := &scanSchedule{name: name, since: since, timetable: timetable}
	if association.Continues(a) {
		schedule.continued = a
	}
	return schedule
}

// whyMissed returns why a host's scan is out of date if another one was due after it, or "". It does
// not name the association, which the caller may not be permitted to read.
func (all scanSchedules) whyMissed(host fleet.NodeID, scanned, now time.Time) string {
	for _, s := range all[host] {
		from := scanned
		if s.since.After(from) {
			from = s.since
		}

		due := s.next(host, from)
		if !due.IsZero() && now.Sub(due) > scanLateAfter {
			return fleet.ReasonUnreached + "scheduled for " + due.UTC().Format(time.DateOnly) + "; run fleet patch scan"
		}
	}
	return ""
}
