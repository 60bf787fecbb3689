package patch

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/spec/patchspec"
)

// rebootOrder returns a reboot whose scripts log their runs. Each fails while the host has the file
// NAME.fails.
func rebootOrder(h *testHost) Order {
	script := func(name string) []string {
		return []string{"cd " + h.Root, "echo " + name + " $FLEET_PATCH_PHASE $FLEET_PATCH_RESULT >>log", "test ! -e " + name + ".fails"}
	}
	return Order{
		Command: "reboot", Operation: patchspec.Install, RebootOnly: true, Reboot: true, Restarts: true, Boot: "first",
		Before: script("drain"), After: script("undrain"), Health: script("health"),
	}
}

// scriptsRun returns the scripts that ran since the last call, without repetitions.
func (h *testHost) scriptsRun() string {
	return strings.ReplaceAll(h.sh("touch log; uniq log; rm log"), "\n", ", ")
}

func (h *testHost) savedState() *Saved {
	h.t.Helper()
	s, err := Load(h.Path("/state"))
	if err != nil {
		h.t.Fatal(err)
	}
	return s
}

// drainForReboot runs an order up to its reboot, and returns the order of the next boot.
func (h *testHost) drainForReboot(o Order) Order {
	h.t.Helper()
	if r, restart := h.run(o, ""); !restart {
		h.t.Fatalf("got the problem %q, want a request to reboot", r.Problem())
	}
	same(h.t, "scripts before the reboot", h.scriptsRun(), "health before, drain")
	o.Boot = "second"
	return o
}

// A host without a package manager is drained, rebooted and returned to service. It gets no patch status.
func TestRebootWithScripts(t *testing.T) {
	t.Parallel()
	h := newTestHost(t, "ID=other\n")

	r, restart := h.run(h.drainForReboot(rebootOrder(h)), "")

	same(t, "scripts after the reboot", h.scriptsRun(), "undrain Success, health after")
	same(t, "problem", r.Problem(), "")
	same(t, "another reboot", restart, false)
	if s := h.savedState(); s.Open != nil || s.Last != nil || s.Trouble != "" {
		t.Errorf("got the state %+v, want no open run, report or trouble", s)
	}
}

// A script that fails before the reboot prevents it. The after script runs if the before script started.
func TestScriptPreventsReboot(t *testing.T) {
	t.Parallel()
	for failing, want := range map[string]string{"health": "health before", "drain": "health before, drain, undrain Failed, health after"} {
		synctest.Test(t, func(t *testing.T) {
			h := newTestHost(t, "ID=other\n")
			h.write(failing+".fails", "")

			r, restart := h.run(rebootOrder(h), "")

			same(t, "reboot", restart, false)
			same(t, "scripts", h.scriptsRun(), want)
			wantPart(t, r.Problem(), "not rebooted")
		})
	}
}

// However a drained host misses its reboot, the after script runs, and the host holds its cluster back.
func TestMissedRebootReturnsHostToService(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]func(Order) Order{
		"the agent refused":      func(o Order) Order { o.NoReboot = "a voter is down"; return o },
		"the boot is the same":   func(o Order) Order { o.Boot = "first"; return o },
		"the command is stopped": func(Order) Order { return Order{Operation: patchspec.Finish} },
	} {
		h := newTestHost(t, "ID=other\n")

		h.run(next(h.drainForReboot(rebootOrder(h))), "")

		same(t, name+": scripts", h.scriptsRun(), "undrain Failed, health after")
		if s := h.savedState(); s.Open != nil || s.Last != nil || s.Trouble == "" {
			t.Errorf("%s: got the state %+v, want only trouble", name, s)
		}
	}
}

// A command that is canceled as the host comes back still runs the after script.
func TestCanceledRebootRunsAfterScript(t *testing.T) {
	t.Parallel()
	h := newTestHost(t, "ID=other\n")
	o := h.drainForReboot(rebootOrder(h))
	o.Dir = h.Path("/state")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	work(ctx, h.Tools, h.agent, o)

	wantPart(t, h.scriptsRun(), "undrain")
}

// A host that is unhealthy after its reboot is drained again, until a scan finds it healthy.
func TestUnhealthyAfterReboot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newAptHost(t, "db 1")
		scan := h.scan("")
		o := h.drainForReboot(rebootOrder(h.testHost))

		h.write("health.fails", "")
		r, _ := h.run(o, "")
		same(t, "scripts after the reboot", h.scriptsRun(), "undrain Success, health after, drain Failed")
		wantPart(t, r.Problem(), "the health check failed after the reboot")
		wantPart(t, r.Problem(), "run fleet patch scan on it to return it to service")
		same(t, "command of the patch status", h.savedState().Last.Command, scan.Command)

		h.sh("rm health.fails")
		h.scan("")
		same(t, "scripts of the scan", h.scriptsRun(), "health after, undrain Success, health after")
		if s := h.savedState(); s.Open != nil || s.Trouble != "" {
			t.Errorf("got the state %+v, want no open run or trouble", s)
		}
	})
}

// A reboot with scripts does not release a host that an installation has broken or left drained.
func TestRebootKeepsTroubleOfInstallation(t *testing.T) {
	t.Parallel()
	h := newTestHost(t, "ID=other\n")

	h.write("/state/state.json", `{"Trouble": "db is broken", "Last": {"Counts": {"Failed": 1}}}`)
	h.run(h.drainForReboot(rebootOrder(h)), "")
	same(t, "trouble after the reboot", h.savedState().Trouble, "db is broken")

	// Release 0.6.0 wrote this state.
	h.write("/state/state.json",
		`{"Trouble": "drained", "Open": {"Order": {"Command": "c", "After": ["true"]}, "Drained": true, "Failed": true}}`)
	h.scriptsRun()
	o := rebootOrder(h)
	_, restart := h.run(o, "")
	same(t, "reboot of a drained host", restart, true)
	o.Boot = "second"
	r, _ := h.run(o, "")

	same(t, "scripts on a drained host", h.scriptsRun(), "drain, health after")
	same(t, "problem", r.Problem(), "")
	wantPart(t, strings.Join(r.Notes, "\n"), "stays out of service for patch command c")
	same(t, "trouble of a drained host", h.savedState().Trouble, "drained")
}
