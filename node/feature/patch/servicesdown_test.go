package patch

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/spec/patchspec"
)

// serviceHost is a host with one service, db, and a systemctl that prints what a test has set.
type serviceHost struct{ *aptHost }

const dbRunning = "LoadState=loaded ActiveState=active SubState=running UnitFileState=enabled InvocationID=1"

// fakeSystemctl prints the file for its subcommand, and lists no sockets.
const fakeSystemctl = `[ "$2" = --type=socket ] || cat "${0%/*}/unit-$1"`

// newServiceHost returns a host on which db runs, and has an update that gives it these properties.
func newServiceHost(t *testing.T, afterUpdate string) serviceHost {
	h := withService(newAptHost(t, "db 1"))
	h.setService(afterUpdate)
	h.sh("mv unit-show unit-updated")
	h.security(fmt.Sprintf("db 2; Postinst: cp %s %s", h.Path("/unit-updated"), h.Path("/unit-show")))
	h.setService(dbRunning)
	return h
}

// withService gives a host its systemctl, according to which db runs.
func withService(apt *aptHost) serviceHost {
	h := serviceHost{apt}
	h.write("/systemctl", fakeSystemctl)
	h.program("sh", h.Path("/systemctl"))
	h.sh("mv usr/local/bin/sh usr/local/bin/systemctl; echo db.service >unit-list-units")
	h.setService(dbRunning)
	return h
}

// setService sets the properties of db, which are separated by spaces.
func (h serviceHost) setService(properties string) {
	h.write("/unit-show", "Id=db.service\n"+strings.ReplaceAll(properties, " ", "\n")+"\n")
}

func (h serviceHost) install(o Order) *patchspec.Report {
	o.Operation = patchspec.Install
	r, _ := h.run(o, "")
	return r
}

// An update removes the unit of a running service. Installations fail until an operator masks it.
func TestRemovedServiceFailsUntilMasked(t *testing.T) {
	t.Parallel()
	h := newServiceHost(t, "LoadState=not-found ActiveState=inactive SubState=dead")

	const want = patchspec.ServicesDown + "db.service (removed)"
	same(t, "problem of the update", h.install(Order{}).Problem(), want)
	same(t, "problem with nothing to install", h.install(Order{}).Problem(), want)

	h.setService("LoadState=masked ActiveState=inactive SubState=dead UnitFileState=masked")
	same(t, "problem after masking", h.install(Order{}).Problem(), "")
}

// An update stops and disables a service. That is not an operator's decision, so later scans still
// report the service.
func TestServiceThatAnUpdateDisabledStaysDown(t *testing.T) {
	t.Parallel()
	h := newServiceHost(t, "LoadState=loaded ActiveState=failed SubState=failed UnitFileState=disabled")
	h.install(Order{})
	saved, err := Load(h.Path("/state"))
	if err != nil {
		t.Fatal(err)
	}
	saved.Last.Stopped = []string{"db.service (dead)"} // a real installation first waits 90 seconds for it
	if err := saved.save(h.Path("/state")); err != nil {
		t.Fatal(err)
	}

	h.setService("LoadState=loaded ActiveState=inactive SubState=dead UnitFileState=disabled")
	same(t, "services that are down", fmt.Sprint(h.scan("").Stopped), "[db.service (dead)]")

	h.setService("LoadState=masked ActiveState=inactive SubState=dead UnitFileState=masked")
	same(t, "services that are down after masking", fmt.Sprint(h.scan("").Stopped), "[]")
}

// A service that an installation left in a crash loop is running whenever systemd is asked. It has
// not recovered, so the next installation fails too.
func TestCrashLoopOutlastsTheRun(t *testing.T) {
	t.Parallel()
	h := newServiceHost(t, dbRunning)
	h.sh("apt-get update; apt-get install -y db")
	h.write("/state/state.json", `{"Last": {"Stopped": ["db.service (keeps restarting)"]}, "WatchSeconds": 60}`)

	// At each poll, the service has just started.
	h.write("/systemctl", `cat "${0%/*}/unit-$1"; echo InvocationID=$$; echo ActiveEnterTimestampMonotonic=9000000000000000`)

	same(t, "problem", h.install(Order{}).Problem(), patchspec.ServicesDown+"db.service (keeps restarting)")
}

// A scan finds every patch installed, but a service still down. A query may look only at
// the summary's Problem, so that names the service too.
func TestScanWithServiceDownIsNotCompliant(t *testing.T) {
	t.Parallel()
	h := newServiceHost(t, "LoadState=loaded ActiveState=failed SubState=failed")
	installed := h.install(Order{Command: "update"})

	scan := h.scan("")

	same(t, "down since", scan.StoppedTime, installed.Ended)
	same(t, "down after", scan.StoppedBy, "update")
	same(t, "compliant", scan.Compliant(), false)
	same(t, "problem of the scan itself", scan.Problem(), "")
	same(t, "Problem in the inventory", (&Saved{Last: scan}).summary().Problem, patchspec.ServicesDown+"db.service (failed)")

	h.setService(dbRunning)
	same(t, "compliant once the service is back", h.scan("").Compliant(), true)
}

func TestAdviceFitsTheStateOfTheService(t *testing.T) {
	for _, c := range []struct{ stopped, unitFile, want string }{
		{"a.service (dead)", "enabled", "systemctl disable a.service"},
		{"a.service (dead)", "static", "systemctl mask a.service"},
		{"a.service (removed)", "", "systemctl mask a.service"},
		{"a.service (failed)", "enabled", "systemctl reset-failed a.service"},
		{"a.service (keeps restarting)", "enabled", "systemctl stop a.service"},
	} {
		got := adviseOnServices([]string{c.stopped}, map[string]string{"a.service": c.unitFile})
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%s, %s: got the advice %q, want it to end in %q", c.stopped, c.unitFile, got, c.want)
		}
	}
}
