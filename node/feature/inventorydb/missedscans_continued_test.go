package inventorydb

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
)

// A daily scan is imported at 02:00, and is next due at 01:30. Until then, a host has missed nothing.
func TestContinuedScanIsNotMissedEarly(t *testing.T) {
	const host = fleet.NodeID("mi-0123456789abcdef0")
	imported := time.Date(2027, time.March, 1, 2, 0, 0, 0, time.UTC)
	a := &fleet.Association{Schedule: "rate(1 day)", ContinueFrom: "2027-03-01T01:30:00Z"}
	timetable, err := association.TimetableOf(association.ScheduleOf(a), imported)
	testcheck.NoError(t, err)
	schedules := scanSchedules{host: {{name: "scan", since: imported, timetable: timetable, continued: a}}}

	for after, want := range map[time.Duration]bool{23 * time.Hour: false, 24 * time.Hour: true} {
		if why := schedules.whyMissed(host, imported, imported.Add(after)); (why != "") != want {
			t.Errorf("after %v: got the reason %q, want one: %t", after, why, want)
		}
	}
}
