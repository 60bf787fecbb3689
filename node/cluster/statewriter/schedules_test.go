package statewriter

import (
	"encoding/json"
	"testing"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Neither a window nor a backup can have a schedule that older voters cannot read.
func TestScheduleLevel(t *testing.T) {
	const lastWeekday = "cron(0 2 LW * ? *)"
	c, proof := withRule(fleet.AccessRule{Operations: []string{policy.DefineWindow}}, func(*state.Txn) {})
	c.cfg.Now, c.cfg.Wall = time.Now, time.Now

	content, err := json.Marshal(fleet.Window{
		Schedule: lastWeekday, Duration: "1h",
		Targets: []fleet.WindowTarget{{All: true}}, Tasks: []fleet.WindowTask{{Name: "t", Script: "true"}},
	})
	testcheck.NoError(t, err)
	testcheck.Error(t, c.checkWindow(&entry.DefineItemV1{Name: "w"}, content, proof), fleet.Conflict, "requires release 0.4.0")

	key, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)
	body, err := json.Marshal(entry.ScheduleBackupV1{
		Name: "monthly", Schedule: lastWeekday, Directory: "/backups", Keep: 1, Recipients: []string{key.Recipient().String()},
	})
	testcheck.NoError(t, err)
	_, err = c.scheduleBackup(t.Context(), body, proof)
	testcheck.Error(t, err, fleet.Conflict, "requires release 0.4.0")
}
