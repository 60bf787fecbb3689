package audit

import (
	"slices"
	"testing"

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
