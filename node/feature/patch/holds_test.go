package patch

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/feature/drain"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// newSickHost returns a host whose update makes its health check fail, and an order whose scripts
// drain it with the file "drained". The order has run.
func newSickHost(t *testing.T) (*aptHost, Order) {
	h := newAptHost(t, "db 1")
	h.security("db 2; Postinst: touch " + h.Path("/sick"))
	o := Order{
		Operation: patchspec.Install,
		Before:    []string{"touch " + h.Path("/drained")},
		After:     []string{"rm " + h.Path("/drained")},
		Health:    []string{"test ! -e " + h.Path("/sick")},
	}

	r, _ := h.run(o, "")
	if want := "the health check failed after the installation"; !strings.Contains(r.Problem(), want) {
		t.Fatalf("the installation's problem is %q, want %q", r.Problem(), want)
	}
	wantDrained(h, "after the installation", r, true)
	return h, o
}

// wantDrained checks both the host itself and its report.
func wantDrained(h *aptHost, when string, r *patchspec.Report, want bool) {
	h.t.Helper()
	same(h.t, "drained "+when, h.sh("test ! -e drained || echo yes") == "yes", want)
	same(h.t, "reported as drained "+when, r.Drained != "", want)
}

// A host that fails its health check after --after is drained again. It stays so until the check passes.
func TestUnhealthyHostIsDrainedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, o := newSickHost(t)

		wantDrained(h, "after a scan", h.scan(""), true)
		again, _ := h.run(o, "")
		wantDrained(h, "after another installation", again, true)

		h.sh("rm sick")
		repaired := h.scan("")
		wantDrained(h, "after the repair", repaired, false)
		same(t, "problem after the repair", repaired.Problem(), "")
	})
}

// An installation without scripts, as from a schedule, cannot return the host without its health check.
func TestPlainInstallationKeepsSickHostOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, _ := newSickHost(t)
		h.security("db 3")

		r, _ := h.run(Order{Operation: patchspec.Install}, "")

		wantDrained(h, "after a plain installation", r, true)
		wantPart(t, r.Problem(), "the health check failed")
	})
}

// The after script does not need to test for a failure, because it does not run on a broken host.
func TestFailedInstallationSkipsAfterScript(t *testing.T) {
	t.Parallel()
	h := newAptHost(t, "db 1")
	h.security("db 2; Postinst: test -e " + h.Path("/repaired"))
	o := Order{Operation: patchspec.Install, Before: []string{"touch " + h.Path("/drained")}, After: []string{"rm " + h.Path("/drained")}}

	r, _ := h.run(o, "")
	wantDrained(h, "after the failure", r, true)
	wantDrained(h, "after a scan", h.scan(""), true)

	h.sh("touch repaired")
	r, _ = h.run(Order{Operation: patchspec.Install}, "")
	wantDrained(h, "after the repair", r, false)
}

// A scan repeats an after script that has failed, but not in the middle of another owner's change.
func TestScanRespectsOtherHolds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, _ := newSickHost(t)
		h.sh("rm sick")
		changing := drain.Hold{Kind: fleet.HoldByAssociation, Owner: "app", Run: "run"}
		testcheck.NoError(t, holdsBeside(h.Path("/state")).Adopt(t.Context(), changing))

		r := h.scan("")

		same(t, "drained", h.sh("ls drained"), "drained")
		wantPart(t, strings.Join(r.Notes, "\n"), "stays out of service for association app (in progress)")
	})
}

func TestScanRespectsLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, _ := newSickHost(t)
		h.sh("rm sick")

		locked, _ := h.run(Order{Operation: patchspec.Scan, Lock: "runbook run 1"}, "")
		wantDrained(h, "while it is locked", locked, true)
		wantDrained(h, "after the lock has ended", h.scan(""), false)
	})
}

// "fleet node release" asks for the damage, so that it needs no health script to notice it.
func TestRemainingDamage(t *testing.T) {
	damageOf := func(h *aptHost) string {
		damage, err := remainingDamage(h.t.Context(), &pkgtool.Tools{Log: io.Discard, Root: h.Path("")}, h.Path("/state"))
		testcheck.NoError(h.t, err)
		return damage
	}

	t.Run("service", func(t *testing.T) {
		t.Parallel()
		h := newServiceHost(t, "LoadState=loaded ActiveState=failed SubState=failed UnitFileState=enabled")
		same(t, "damage before the update", damageOf(h.aptHost), "")

		h.install(Order{})
		same(t, "damage after the update", damageOf(h.aptHost), patchspec.ServicesDown+"db.service (failed)")

		h.setService("LoadState=loaded ActiveState=inactive SubState=dead UnitFileState=enabled")
		wantPart(t, damageOf(h.aptHost), "db.service") // reset-failed is no repair

		h.setService(dbRunning)
		same(t, "damage after the repair, without a scan", damageOf(h.aptHost), "")
		saved, err := Load(h.Path("/state"))
		testcheck.NoError(t, err)
		same(t, "trouble after the repair", saved.Trouble+saved.Last.Problem(), "")
	})

	t.Run("package", func(t *testing.T) {
		t.Parallel()
		h := newAptHost(t, "db 1")
		h.security("db 2; Postinst: test -e " + h.Path("/repaired"))

		h.run(Order{Operation: patchspec.Install}, "")
		wantPart(t, damageOf(h), "a package may be broken")

		h.sh("touch repaired")
		h.run(Order{Operation: patchspec.Install}, "")
		same(t, "damage after the repair", damageOf(h), "")
	})
}

// The scripts' author has lost access, so a scan runs none of them. An installation with the same --before
// replaces them.
func TestUnhealthyHostWithWithdrawnScripts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, o := newSickHost(t)
		withdrawn := map[string]string{"command-1": "its author was removed"}

		h.sh("rm sick")
		scan, _ := h.run(Order{Operation: patchspec.Scan, Withdrawn: withdrawn}, "")
		wantDrained(h, "after a scan", scan, true)

		o.Withdrawn = withdrawn
		replaced, _ := h.run(o, "")
		wantDrained(h, "after an installation with its own scripts", replaced, false)
	})
}
