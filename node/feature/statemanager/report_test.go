package statemanager

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

func TestStatusAfterFailedRollout(t *testing.T) {
	active := ended("own", -time.Hour, fleet.SyncInSync)
	failed := ended("new", -time.Minute, fleet.SyncFailed)
	open := ended("own", 0, "")
	open.Ended = 0

	for name, test := range map[string]struct {
		schedule string
		runs     []run
		want     fleet.SyncStatus
	}{
		"not reached":         {once, []run{active}, fleet.SyncInSync},
		"failed here":         {once, []run{active, failed}, fleet.SyncFailed},
		"failed elsewhere":    {once, []run{active, ended("new", -time.Minute, fleet.SyncCorrected)}, fleet.SyncUnknown},
		"going back":          {fleet.ScheduleBoot, []run{active, failed, open}, fleet.SyncUnknown},
		"repeating":           {fleet.ScheduleBoot, []run{active, open}, fleet.SyncInSync},
		"until the next boot": {fleet.ScheduleBoot, []run{active, failed}, fleet.SyncFailed},
		"after the next boot": {fleet.ScheduleBoot, []run{failed, ended("own", 0, fleet.SyncInSync)}, fleet.SyncInSync},
	} {
		s := &situation{
			Assignment: &association.Assignment{Revision: "own", Schedule: association.Schedule{Expression: test.schedule}},
			record:     &record{Runs: test.runs},
			boot:       "this",
			now:        noon,
		}
		if row := s.row(); row.Status != string(test.want) {
			t.Errorf("%s: got %s (%s), want %s", name, row.Status, row.Reason, test.want)
		}
	}
}
