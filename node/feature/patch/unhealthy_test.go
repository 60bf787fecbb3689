package patch

import (
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/spec/patchspec"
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

// The scripts' author has lost access, so a scan runs none of them. An installation without a health
// check, and with its own --after, returns the host to service.
func TestUnhealthyHostWithWithdrawnScripts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, o := newSickHost(t)
		withdrawn := map[string]string{"command-1": "its author was removed"}

		h.sh("rm sick")
		scan, _ := h.run(Order{Operation: patchspec.Scan, Withdrawn: withdrawn}, "")
		wantDrained(h, "after a scan", scan, true)

		h.sh("touch sick")
		o.Health = nil
		o.Withdrawn = withdrawn
		replaced, _ := h.run(o, "")
		wantDrained(h, "after an installation without --health", replaced, false)
	})
}
