package raftfsm

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

var ownedByPatcher = map[string]string{fleet.OwnerAttribute: string(policy.PatchOwner)}

// patchNight stores a window with one task, which the built-in account owns.
func (w *world) patchNight(task fleet.WindowTask) *entry.Define {
	content := windowContent(w, "", func(night *fleet.Window) { night.Tasks = []fleet.WindowTask{task} })
	return w.defineAs(fleet.WindowType, "night", content, ownedByPatcher)
}

var installTask = fleet.WindowTask{Name: "install", Patch: fleet.PatchInstall}

// A window that the built-in patch owner owns outlives its author's login, but runs nothing except a plain installation.
func TestPatchOwnerOnlyPatches(t *testing.T) {
	withHook := installTask
	withHook.Parameters = map[string][]string{"Before": {"id"}}

	for name, c := range map[string]struct {
		task fleet.WindowTask
		runs bool
	}{
		"installation": {task: installTask, runs: true},
		"hook":         {task: withHook},
		"script":       {task: fleet.WindowTask{Name: "script", Script: "id"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := teams(t)
			w.must(w.provider("corp", "admin"))
			w.must(w.login("alice@corp", "admin"))
			w.must(w.as("alice@corp", w.patchNight(c.task)))

			w.now += 2 * 3600 * second // the login has expired
			id := w.must(w.startRun("night")).(string)
			w.must(w.derived(id, ""))

			sent := w.fsm.Store().OpenCommands()
			if ran := len(sent) > 0; ran != c.runs {
				t.Fatalf("sent %d commands, want a command: %v; the run is %+v", len(sent), c.runs, w.fsm.Store().Execution(id).Execution)
			}
			mustRoundTrip(t, w.fsm)
		})
	}
}

func TestPatchOwnerGivesNoOtherAccess(t *testing.T) {
	w := withProviders(t)
	w.must(w.role("web-planner", rule("role=web", policy.SendCommand), rule("", policy.DefineWindow, policy.ActAs)))
	w.must(w.holder("pat", "web-planner"))
	w.deny("pat", w.patchNight(installTask), "may not act as")

	w.reject(w.defineAs(fleet.NotificationType, "leak", []byte("{}"), ownedByPatcher), "only maintenance windows")

	// Requests that name an operator or the parent of a lease all go through this parser.
	if _, err := fleet.ParseOperatorName(string(policy.PatchOwner)); err == nil {
		t.Errorf("an operator can be named %s", policy.PatchOwner)
	}
}

func TestPatchOwnerWaitsForItsLevel(t *testing.T) {
	w := newWorld(t)
	w.must(&entry.Features{Stamp: w.now, Level: entry.Level7 - 1})
	w.reject(w.patchNight(installTask), "not found")
}
