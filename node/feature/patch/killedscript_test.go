package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// An operator kills a script that hangs. If the same run started it again, it would hang again.
func TestKilledScriptRunsOnce(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, kill := range map[string]string{"the script": "kill $$", "its child": "sh -c 'kill -9 $$'"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newAptHost(t, "hangs 1", "other 1", "user 1")
			hangs := "hangs 2; Postinst: echo ran >>" + h.Path("/runs") + " && " + kill
			h.security(hangs, "other 2", "user 2; Depends: hangs (>= 2)")

			done, _ := h.run(Order{Operation: patchspec.Install}, "")
			same(t, "runs of the script", h.sh("wc -l <runs"), "1")
			wantPart(t, done.Problem(), "hangs.all: ")
			same(t, "packages", h.sh(`dpkg-query -W -f '${db:Status-Abbrev}${Package} '`), "iF hangs ii other iU user")

			// The next run tries the script once more, because the cause may be gone.
			h.security("hangs 3", "other 2", "user 2; Depends: hangs (>= 2)")
			done, _ = h.run(Order{Operation: patchspec.Install}, "")
			same(t, "runs of the script", h.sh("wc -l <runs"), "2")
			same(t, "problem", done.Problem(), "")
			same(t, "notes after the repair", strings.Join(done.Notes, "; "), "")
			same(t, "dpkg --audit", h.sh("dpkg --audit"), "")
		})
	}
}

func TestRepairNoteStaysWhileBroken(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "fails 1")
	h.security("fails 2; Postinst: exit 1")
	h.run(Order{Operation: patchspec.Install}, "")

	done, _ := h.run(Order{Operation: patchspec.Install}, "")
	notes := strings.Join(done.Notes, "; ")
	wantPart(t, notes, "the package database needs repair: ")
	same(t, "the note has a line break", strings.Contains(notes, "\n"), false)
}
