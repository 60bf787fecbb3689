package audit

import (
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// The day before a search has a finished session, whose jobs still run, and an open one, which no longer
// shares sudo. Only the jobs and the open session are reported.
func TestOpenAtStart(t *testing.T) {
	const finished, ongoing = "finished", "ongoing"
	open := openUses{}
	for i, line := range []struct{ action, session, groups, jobs string }{
		{fleet.ActionStartSession, finished, "sudo", ""},
		{fleet.ActionStartSession, ongoing, "adm", ""},
		{fleet.ActionStartGroupUse, ongoing, "sudo", ""},
		{fleet.ActionEndSession, finished, "sudo", ""},
		{fleet.ActionStartGroupUse, finished, "sudo", "true"},
		{fleet.ActionEndGroupUse, ongoing, "sudo", ""},
	} {
		testcheck.NoError(t, open.add(&fleet.AuditRecord{Seq: uint64(i), Time: "then", Activity: fleet.Activity{
			Kind:     fleet.AuditSession,
			Action:   line.action,
			Operator: "kim",
			Target:   line.session,
			Hosts:    []fleet.AuditHost{{Name: "web1"}},
			Detail:   map[string]string{"Account": "kim", "Groups": line.groups, fleet.DetailJobs: line.jobs},
		}}, nil))
	}

	want := []string{
		"still open when this period began, from then: kim opened a session as kim (in adm) on web1",
		"still open when this period began, from then: Background jobs of kim could act as kim (in sudo) on web1",
	}
	if got := open.notes(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A host's agent was stopped, and reports three uses of sudo after a period. Only the one that overlaps it counts.
func TestLateReports(t *testing.T) {
	at := func(minute int) time.Time { return time.Date(2027, 1, 1, 12, minute, 0, 0, time.UTC) }
	late := lateUses{period: fleet.AuditPeriod{Since: at(10), Until: at(20)}, open: openUses{}}
	for session, minutes := range map[string][2]int{"before": {1, 9}, "overlaps": {8, 12}, "after": {21, 22}} {
		for i, action := range []string{fleet.ActionStartGroupUse, fleet.ActionEndGroupUse} {
			detail := map[string]string{"Happened": at(minutes[i]).Format(fleet.AuditTimeLayout)}
			testcheck.NoError(t, late.add(&fleet.AuditRecord{Activity: fleet.Activity{Action: action, Target: session, Detail: detail}}, nil))
		}
	}

	if len(late.open) != 1 || late.open[useKey{session: "overlaps"}] == nil {
		t.Errorf("got %v, want only the use that overlaps the period", late.open)
	}
}
