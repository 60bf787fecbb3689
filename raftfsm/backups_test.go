package raftfsm

import (
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// A schedule is created, replaced, and deleted together with its signed request. The number of schedules is limited.
func TestScheduleBackup(t *testing.T) {
	w := newWorld(t)
	made := w.must(w.backups("nightly", nil)).(*fleet.BackupSchedule)
	wantSame(t, "Name", made.Name, "nightly")
	wantSame(t, "Directory", made.Directory, "/srv/backup")
	wantSame(t, "Keep", made.Keep, 14)
	wantSame(t, "Operator", made.Operator, "ada")
	wantSame(t, "Modified", made.Modified, w.now)

	w.now += second
	again := w.must(w.backups("nightly", func(r *entry.ScheduleBackupV1) { r.Keep = 3 })).(*fleet.BackupSchedule)
	wantSame(t, "replaced Keep", again.Keep, 3)
	wantSame(t, "schedules", len(w.fsm.Store().BackupSchedules()), 1)
	wantSame(t, "stored schedule", w.fsm.Store().BackupSchedule("nightly"), again)

	w.refused(w.noBackups("weekly"), fleet.NotFound)
	w.must(w.noBackups("nightly"))
	w.refused(w.noBackups("nightly"), fleet.NotFound)
	wantSame(t, "deleted schedule", w.fsm.Store().BackupSchedule("nightly"), nil)
	wantSame(t, "its signed request", w.fsm.Store().Request(entry.KindScheduleBackup, "nightly"), nil)

	for i := range entry.MaxBackupSchedules {
		w.must(w.backups(fmt.Sprint("b", i), nil))
	}
	w.refused(w.backups("one-more", nil), fleet.TooLarge)
	w.must(w.backups("b3", nil)) // replacing a schedule is allowed at the limit
}

// A compromised leader must not be able to forge a backup schedule, which would expose all state.
func TestForgedSchedules(t *testing.T) {
	for name, forge := range map[string]func(w *world) entry.Body{
		"its own key": func(w *world) entry.Body {
			e := w.backups("evil", nil)
			e.Proof = identity.SignProof(key('O', 1), w.proof("ScheduleBackup", e.Request))
			return e
		},
		"its own recipient": func(w *world) entry.Body {
			e := w.backups("kept", nil)
			e.Request = w.backups("kept", func(r *entry.ScheduleBackupV1) { r.Recipients = []string{"age1mallory"} }).Request
			return e
		},
		"an end that nobody signed": func(w *world) entry.Body {
			e := w.noBackups("kept")
			e.Proof = identity.SignProof(key('O', 1), w.proof("ScheduleBackup", e.Request))
			return e
		},
		"what was signed for another operation": func(w *world) entry.Body {
			e := w.backups("kept", nil)
			e.Proof = identity.SignProof(operatorKey, w.proof("PutTarget", e.Request))
			return e
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			kept := w.must(w.backups("kept", nil))

			w.refused(forge(w), fleet.Unauthenticated)

			if s := w.fsm.Store(); len(s.BackupSchedules()) != 1 || s.BackupSchedule("kept") != kept {
				t.Errorf("got the schedules %+v, want only %+v", s.BackupSchedules(), kept)
			}
		})
	}
}

// Scheduling also requires CreateBackup, because backups disclose all state.
func TestScheduleNeedsBothPermissions(t *testing.T) {
	w := newWorld(t)
	w.must(w.appoint("bob", 2, "ScheduleBackup"))
	w.must(w.appoint("eve", 3, "ScheduleBackup", "CreateBackup"))
	req := entry.ScheduleBackupV1{Name: "b", Schedule: "rate(1 day)", Directory: "/b", Keep: 1, Recipients: []string{"age1bob"}}

	w.refused(&entry.ScheduleBackup{Authority: w.signs("bob", key('O', 2), "ScheduleBackup", "", req)}, fleet.Denied)
	row := w.must(&entry.ScheduleBackup{Authority: w.signs("eve", key('O', 3), "ScheduleBackup", "", req)}).(*fleet.BackupSchedule)
	if err := StillMayBackUp(w.fsm.Store().View, row); err != nil {
		t.Error(err)
	}

	w.must(w.dismiss("eve"))
	testcheck.Error(t, StillMayBackUp(w.fsm.Store().View, row), fleet.Denied, "signed by eve")

	// Deleting a schedule requires only ScheduleBackup.
	removal := entry.ScheduleBackupV1{Name: "b", Remove: true}
	w.must(&entry.ScheduleBackup{Authority: w.signs("bob", key('O', 2), "ScheduleBackup", "", removal)})
}

// A schedule that includes keys needs its feature level, and an operator who has and keeps all permissions.
func TestScheduleWithKeys(t *testing.T) {
	w := newWorld(t)
	w.must(w.appoint("bob", 2, "ScheduleBackup", "CreateBackup"))
	w.must(w.appoint("eve", 3, entry.AllOperations))
	req := entry.ScheduleBackupV1{Name: "b", Schedule: "rate(1 day)", Directory: "/b", Keep: 1, Recipients: []string{"age1bob"}, Keys: true}
	signedBy := func(name fleet.OperatorName, n int) *entry.ScheduleBackup {
		return &entry.ScheduleBackup{Authority: w.signs(name, key('O', n), "ScheduleBackup", "", req)}
	}

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.refused(signedBy("eve", 3), fleet.Conflict)

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	w.refused(signedBy("bob", 2), fleet.Denied)
	row := w.must(signedBy("eve", 3)).(*fleet.BackupSchedule)
	if err := StillMayBackUp(w.fsm.Store().View, row); err != nil || !row.Keys {
		t.Errorf("stored %+v, %v; want a schedule with keys that may run", row, err)
	}

	w.must(w.putOperator("eve", entry.PutOperatorV1{May: []string{"ScheduleBackup", "CreateBackup"}}))
	if err := StillMayBackUp(w.fsm.Store().View, row); fleet.KindOf(err) != fleet.Denied {
		t.Errorf("after eve was demoted: got %v, want Denied", err)
	}
}

func TestScheduleWithAuditPausesWithoutRead(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7})
	w.must(w.appoint("bob", 2, "ScheduleBackup", "CreateBackup"))
	req := entry.ScheduleBackupV1{Name: "b", Schedule: "rate(1 day)", Directory: "/b", Keep: 1, Recipients: []string{"age1bob"}, Audit: true}
	row := w.must(&entry.ScheduleBackup{Authority: w.signs("bob", key('O', 2), "ScheduleBackup", "", req)}).(*fleet.BackupSchedule)
	testcheck.NoError(t, StillMayBackUp(w.fsm.Store().View, row))

	// Unlike a list of permissions, a role does not imply Read.
	w.must(w.role("backups", rule("", "ScheduleBackup", "CreateBackup")))
	w.must(w.putOperator("bob", entry.PutOperatorV1{Roles: []string{"backups"}}))
	testcheck.Error(t, StillMayBackUp(w.fsm.Store().View, row), fleet.Denied, "audit trail")
}

// A schedule with stored files waits for the level at which all voters can handle it.
func TestScheduleWithFiles(t *testing.T) {
	w := newWorld(t)
	withFiles := func(r *entry.ScheduleBackupV1) { r.Files = true }

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8 - 1})
	w.refused(w.backups("nightly", withFiles), fleet.Conflict)

	w.must(&entry.Features{Stamp: w.now, Level: entry.Level8})
	if row := w.must(w.backups("nightly", withFiles)).(*fleet.BackupSchedule); !row.Files {
		t.Errorf("stored %+v, want Files", row)
	}
}
