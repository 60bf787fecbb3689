package resource

import (
	"os/exec"
	"strings"
	"testing"

	"fleet/node/fleet"
)

// After a removal, useradd would give the same ID to the next account, and with it the leaver's files.
func TestLeaversIDIsNotReused(t *testing.T) {
	for name, c := range map[string]struct {
		system       bool
		leaver, next string
	}{
		"regular": {false, "1000", "1001"},
		"system":  {true, "999", "998"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newUserRig(t)
			r.reports(ensureUser, rigInputs{"name": "ann", "system": c.system}, "create")
			r.wantRecord("passwd", "ann", fieldID, c.leaver)

			removal := r.run(t.Context(), ensureUser, rigInputs{"name": "ann", "state": "absent"})
			r.reports(ensureUser, rigInputs{"name": "bob", "system": c.system}, "create")

			r.wantRecord("passwd", "bob", fieldID, c.next)
			r.wantRecord("group", "bob", fieldID, c.next)
			if want := "-uid " + c.leaver; !strings.Contains(removal.stderr, want) {
				t.Errorf("the removal printed %q, want advice with %q", removal.stderr, want)
			}

			// The same name gets its files back.
			r.reports(ensureUser, rigInputs{"name": "ann", "system": c.system}, "create")
			r.wantRecord("passwd", "ann", fieldID, c.leaver)
		})
	}
}

// Files outside the home directory keep the ID that an account had before it was renumbered.
func TestOldIDOfRenumberedUserIsNotReused(t *testing.T) {
	r := newUserRig(t)
	r.reports(ensureUser, rigInputs{"name": "ann", "group": "ops"}, "create")
	r.reports(ensureUser, rigInputs{"name": "ann", "uid": "70000"}, "uid 70000")

	r.reports(ensureUser, rigInputs{"name": "bob"}, "create")

	r.wantRecord("passwd", "bob", fieldID, "1001")
}

func TestRemovedGroupsIDIsNotReused(t *testing.T) {
	r := newUserRig(t)
	r.reports(ensureGroup, rigInputs{"name": "payroll"}, "create")
	r.wantRecord("group", "payroll", fieldID, "1000")
	r.reports(ensureGroup, rigInputs{"name": "payroll", "state": "absent"}, "remove")

	r.reports(ensureGroup, rigInputs{"name": "interns"}, "create")
	r.reports(ensureUser, rigInputs{"name": "bob"}, "create")

	r.wantRecord("group", "interns", fieldID, "1001")
	r.wantRecord("group", "bob", fieldID, "1002")
}

// Someone runs useradd by hand after the removal. The leaver is not in sync until the files are safe.
func TestHeirOfLeaverIsReported(t *testing.T) {
	r := newUserRig(t)
	absent := rigInputs{"name": "ann", "state": "absent"}
	r.reports(ensureUser, rigInputs{"name": "ann", "home": r.path("home/ann")}, "create")
	r.reports(ensureUser, absent, "remove")
	r.reports(ensureUser, absent, "unchanged")

	r.must(exec.Command(r.part().host.LookPath("useradd"), "bob").Run())

	r.refuses(ensureUser, absent, "bob now has its user ID 1000", r.tree)
	r.sh("chown -R 0:0 home/ann")
	r.reports(ensureUser, absent, "unchanged")
}

// With an empty password field in /etc/passwd, PAM asks for no password and ignores the lock.
func TestLockOutsideShadowIsReported(t *testing.T) {
	r := newUserRig(t)
	locked := rigInputs{"name": "ann", "locked": true}
	r.reports(ensureUser, locked, "lock")
	r.sh("sed -i 's/^ann:x:/ann::/' etc/passwd")

	got := r.run(t.Context(), ensureUser, locked)

	if got.State != fleet.Failed || !strings.Contains(got.Reason, "/etc/passwd") {
		t.Errorf("got %+v, want a failure that names /etc/passwd", got)
	}
}
