package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

// The voters coordinate an installation: its hosts take turns, the canary and the
// others get the same versions, and the result considers the reports of both.
func TestVotersCoordinateAnInstallation(t *testing.T) {
	install := task{Name: "p", Patch: fleet.PatchInstall, Canary: 1, Targets: []fleet.WindowTarget{named("a", "b")}}
	start := func(w *world, tasks ...task) {
		w.put("ada", tasks...)
		w.tick(time.Hour)
	}
	// succeed lets one step after another succeed, each with its own reason.
	succeed := func(w *world, reasons ...string) {
		for _, w.reason = range reasons {
			w.succeed()
		}
	}

	scenarios(t, map[string]func(*world){
		"a canary waits until the cutoff": func(w *world) {
			start(w, install)
			if c := w.command(); !c.Staged() || c.NotAfter != w.execution().Steps[0].NotAfter {
				w.t.Errorf("got the command %+v, want it staged, with its step's deadline", c)
			}
		},
		"a task waits only for an installation on its own hosts": func(w *world) {
			start(w, install, task{Name: "same", Script: "true"}, task{Name: "other", Script: "true", Targets: []fleet.WindowTarget{named("c")}})
			if steps := w.execution().Steps; !steps[1].Turns || steps[2].Turns {
				w.t.Errorf("got the steps %+v, want the task same to take turns, and other not", steps)
			}
		},
		"a pattern matches nowhere": func(w *world) {
			start(w, install)
			succeed(w, "nothing matches x,y", "rebooted; nothing matches y")
			w.want("Failed: p[a] Success, p[b] Failed", "--only y matches nothing")
		},
		"it matches only on the canary, which needs a reboot": func(w *world) {
			start(w, install)
			succeed(w, "canary; not fully patched: needs a reboot", "nothing matches x")
			w.want("Success: p[a] Success, p[b] Success", "1 not fully patched")
		},
		"the others get the canary's versions": func(w *world) {
			like := install
			like.Like, like.Via, w.output = new(named("c")), new(named("v")), "tested"
			start(w, like)

			w.output = "newer"
			w.succeed()
			w.want("InProgress: p[a] Success, p[b] InProgress")
			w.wantParameters("tested", "v="+string(nodeID("v")))
		},
	})
}

// A window is rejected when it is stored if its installation could never run.
func TestUnrunnablePatchTasks(t *testing.T) {
	w := newWorld(t)
	problem := func(install task) error {
		install.Name, install.Patch, install.Targets = "p", fleet.PatchInstall, []fleet.WindowTarget{named("a")}
		return Check(w.view(), hourly(install), &fleet.Operator{May: []string{policy.All}})
	}
	check := func(want string, install task) {
		t.Helper()
		if err := problem(install); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	testcheck.NoError(t, problem(task{Like: new(named("c"))}))

	check("Like: no hosts match", task{Like: new(named("gone"))})
	check("all hosts of the task are reference hosts", task{Like: new(named("a"))})
	check("with Only", task{Like: new(named("c")), Parameters: map[string][]string{"InstallOverrideList": {"x"}}})
	check("the key Like", task{Parameters: map[string][]string{"Like": {"c"}}})
	check("the key Via", task{Parameters: map[string][]string{"Via": {"c"}}})
	check("none of the canaries", task{CanaryHosts: new(named("c"))})
	check("requires root", task{RunAs: "www"})
}

func TestTaskWithAnOptionalBaseline(t *testing.T) {
	w := newWorld(t)
	w.put("ada", task{Name: "p", Patch: fleet.PatchScan, Baseline: "Fleet-DebianUnattendedUpgrades", Targets: targets{named("a")}})

	w.tick(time.Hour)

	w.want("InProgress: p[a] InProgress")
}

// Only the second version of the hardening scan takes a tailoring file.
func TestTaskGetsTheBuiltInVersionForItsParameters(t *testing.T) {
	w := newWorld(t)
	parameters := map[string][]string{"content": {"ds"}, "profile": {"web"}, "tailoring": {"web.xml"}}
	w.put("ada", task{Name: "p", Document: "Fleet-HardeningScan", Parameters: parameters, Targets: targets{named("a")}})

	w.tick(time.Hour)

	w.want("InProgress: p[a] InProgress")
}

// A canary's snapshot lacks a repository. The other host is still patched, but the run is no success.
func TestIncompleteSnapshot(t *testing.T) {
	w := newWorld(t)
	w.put("ada", task{Name: "p", Patch: fleet.PatchInstall, Canary: 1, Targets: targets{named("a", "b")}})
	w.tick(time.Hour)

	for _, w.reason = range []string{"canary; not fully patched: incomplete snapshot: it lacks epel", ""} {
		w.succeed()
	}

	w.want("Incomplete: p[a] Success, p[b] Incomplete", "the snapshot is incomplete for 1")
}
