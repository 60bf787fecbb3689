package patch

import (
	"context"
	"fmt"
	"testing"
	"time"

	"fleet/node/feature/drain"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/patchspec"
)

const (
	dbFailed  = "LoadState=loaded ActiveState=failed SubState=failed UnitFileState=enabled"
	dbStopped = "LoadState=loaded ActiveState=inactive SubState=dead UnitFileState=enabled"
	dbIsDown  = patchspec.ServicesDown + "db.service (failed)"
)

// newUpdatedServiceHost returns a host on which db.service runs. The package db has its unit, and
// the package tool is unrelated. Both have an update.
func newUpdatedServiceHost(t *testing.T) serviceHost {
	const unit = "; File: /lib/systemd/system/db.service"
	h := withService(newAptHost(t, "db 1"+unit, "tool 1"))
	h.security("db 2"+unit, "tool 2")
	return h
}

// serviceState is the part of rpc.PatchStateResponse that the tests compare.
type serviceState struct {
	Drained, ServiceDown bool
	Trouble, Waiting     string
}

// leaderSees returns the host's answer when the leader asks whether its cluster may continue.
func (h serviceHost) leaderSees() serviceState {
	p := &Part{host: &recoveringHost{dir: h.Path("/state")}, root: h.Root, drains: &drain.Part{Holds: holdsBeside(h.Path("/state"))}}
	resp, err := p.answerState(h.t.Context(), new(rpc.PatchStateRequest))
	testcheck.NoError(h.t, err)
	return serviceState{Drained: resp.Drained, Trouble: resp.Trouble, Waiting: resp.Waiting, ServiceDown: resp.ServiceDown}
}

// A canary on which a service is stopped has not tested the service's new version. So a host that
// runs it asks for a trial that such a canary has not taken.
func TestRunningServiceIsATrialOfItsOwn(t *testing.T) {
	t.Parallel()
	for running, want := range map[string]string{
		"db.service":    "[db.all 2 tool.all 2 db.all 2 with db.service running]",
		"other.service": "[db.all 2 tool.all 2]",
	} {
		h := newUpdatedServiceHost(t)
		h.write("/unit-list-units", running+"\n")
		var asked []string
		h.agent.permitted = func(_ context.Context, req rpc.PatchBeginRequest) (rpc.PatchBeginResponse, error) {
			asked = req.Packages
			return rpc.PatchBeginResponse{Stop: "enough"}, nil
		}

		h.install(Order{})

		same(t, "trials of a host that runs "+running, fmt.Sprint(asked), want)
	}
}

// The package tool has no unit, but db.service runs its program.
func TestServiceThatRunsAnUpdatedProgram(t *testing.T) {
	t.Parallel()
	const program = "; File: /usr/lib/tool/server"
	h := withService(newAptHost(t, "tool 1"+program))
	h.security("tool 2" + program)
	h.setService(dbRunning + " MainPID=42")
	h.sh("mkdir -p proc/42; ln -s /usr/lib/tool/server proc/42/exe")
	same(t, "problem of the update", h.install(Order{}).Problem(), "")

	h.setService(dbFailed)

	same(t, "state", h.leaderSees(), serviceState{Trouble: dbIsDown, ServiceDown: true})
}

// An updated service runs whenever it is checked, because systemd restarts it.
func TestRestartsAfterTheWatch(t *testing.T) {
	t.Parallel()
	h := newUpdatedServiceHost(t)
	h.write("/journalctl", `cat "${0%/*}/failures"`)
	h.program("sh", h.Path("/journalctl"))
	h.sh("mv usr/local/bin/sh usr/local/bin/journalctl")
	h.install(Order{Command: "update"})

	const justStarted = dbRunning + " ActiveEnterTimestampMonotonic=1000000000000000" // later than any uptime
	failure := fmt.Sprintf("%d.000001 db1 systemd[1]: db.service: Failed with result 'signal'.\n", now().Unix())

	for _, c := range []struct{ name, restarts, journal, want string }{
		{"it exits on purpose", "NRestarts=9", "", ""},
		{"it crashed once", "NRestarts=1", failure, ""},
		{"it crashed twice", "NRestarts=2", failure + failure, patchspec.ServicesDown + "db.service (keeps restarting)"},
		{"an operator restarted it", "NRestarts=0", failure + failure, ""},
	} {
		h.setService(justStarted + " " + c.restarts)
		h.write("/failures", c.journal)

		same(t, c.name+": trouble for the leader", h.leaderSees().Trouble, c.want)
		same(t, c.name+": problem of a scan", h.scan("").ServicesProblem(), c.want)
	}
}

// An updated service passes the watch, and fails a little later.
func TestFailureAfterTheWatch(t *testing.T) {
	t.Parallel()
	h := newUpdatedServiceHost(t)
	same(t, "problem of the update", h.install(Order{Command: "update"}).Problem(), "")
	h.setService(dbFailed)

	// The cluster must not lose a second member, so the leader learns of it without a scan.
	same(t, "state before a scan", h.leaderSees(), serviceState{Trouble: dbIsDown, ServiceDown: true})

	scan := h.scan("")
	same(t, "compliant", scan.Compliant(), false)
	same(t, "down after", scan.StoppedBy, "update")
	same(t, "state after a scan", h.leaderSees(), serviceState{Trouble: dbIsDown, ServiceDown: true})

	h.setService(dbRunning)
	same(t, "compliant once the service is back", h.scan("").Compliant(), true)
	same(t, "state once the service is back", h.leaderSees(), serviceState{})
}

// The undo of an update does not start the service that the update has killed, so it must not succeed.
func TestUndoFailsWhileTheUpdatedServiceIsDown(t *testing.T) {
	t.Parallel()
	h := newUpdatedServiceHost(t)
	h.install(Order{Command: "update"})
	h.setService(dbFailed)
	h.write("/unit-list-units", "")

	undo := h.install(Order{Undo: []string{"update"}})

	same(t, "packages", h.sh(debList), "db.all 1\ntool.all 1")
	same(t, "problem", undo.Problem(), dbIsDown)
}

// Patching is not blamed for every service that is down.
func TestFailuresThatNoUpdateExplains(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		updated, service string
		age              time.Duration // of the update
	}{
		"an operator stopped it":     {"db", dbStopped, 0},
		"another package is updated": {"tool", dbFailed, 0},
		"it failed much later":       {"db", dbFailed, probation + time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			h := newUpdatedServiceHost(t)
			h.install(Order{Only: []string{c.updated}})
			saved, err := Load(h.Path("/state"))
			testcheck.NoError(t, err)
			for unit, update := range saved.Probation {
				update.At = update.At.Add(-c.age)
				saved.Probation[unit] = update
			}
			testcheck.NoError(t, saved.save(h.Path("/state")))

			h.setService(c.service)

			same(t, "state", h.leaderSees(), serviceState{})
			same(t, "services that are down", fmt.Sprint(h.scan("").Stopped), "[]")
		})
	}
}
