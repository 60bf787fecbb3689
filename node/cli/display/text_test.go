package display

import (
	"testing"

	"fleet/node/fleet"
)

// A voter whose first backup has not finished reports no problem, but is not backed up either.
func TestLastBackupCountsOnlyVotersWithABackup(t *testing.T) {
	schedule := fleet.BackupScheduleView{Voters: []fleet.VoterBackup{
		{Name: "done", Last: 1},
		{Name: "running"},
		{Name: "failing", Last: 1, Problem: "the disk is full"},
	}}

	if _, got := LastBackup(schedule); got != "1 of 3 voters" {
		t.Errorf("got %q, want 1 of 3 voters", got)
	}
}
