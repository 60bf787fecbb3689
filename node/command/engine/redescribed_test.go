package engine

import (
	"testing"

	"fleet/node/fleet"
)

// An association has run once, and is edited. Only an edit that cannot affect its runs sends no command.
func TestEditOfAnAssociationThatRunsOnce(t *testing.T) {
	const once = fleet.ScheduleOnce
	for name, test := range map[string]struct {
		first, edited desired
		runs          bool
	}{
		"description": {desired{Schedule: once}, desired{Schedule: once, Description: "new"}, false},
		"severity":    {desired{Schedule: once}, desired{Schedule: once, ComplianceSeverity: "LOW"}, false},
		"at boot":     {desired{Schedule: "boot"}, desired{Schedule: "boot", Description: "new"}, false},
		"script too":  {desired{Schedule: once}, desired{Schedule: once, Description: "new", Script: "date"}, true},
		"recurring":   {desired{}, desired{Description: "new"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.associate("ada", test.first)
			w.pass()
			before := w.view().Rollouts("s").Active.Revision

			w.associate("ada", test.edited)

			rollouts := w.view().Rollouts("s")
			if runs := rollouts.Open != nil; runs != test.runs {
				t.Fatalf("the edit runs it again: %t, want %t", runs, test.runs)
			}
			if test.runs {
				return
			}

			// Hosts run a revision that is new to them by themselves, so it must stay the same.
			w.wantKept("a2 b2 c2 v2")
			w.wantIdle()
			if got := rollouts.Active.Revision; got != before {
				t.Errorf("got the revision %s, want %s", got, before)
			}

			// An operator can still run it.
			w.rerun("ada")
			if open := w.view().Rollouts("s").Open; open == nil || open.Revision != before {
				t.Errorf("state run started %+v, want a rollout of the revision %s", open, before)
			}
		})
	}
}

// Hosts may not have the active version after a failed change, so going back to it is a real rollout.
func TestNewDescriptionAfterAFailedRollout(t *testing.T) {
	w := newWorld(t)
	w.associate("ada", desired{Schedule: fleet.ScheduleOnce})
	w.pass()
	w.associate("ada", desired{Schedule: fleet.ScheduleOnce, Script: "false"})
	w.report(fleet.Failed, "abcdv")

	w.associate("ada", desired{Schedule: fleet.ScheduleOnce, Description: "reverted"})

	if w.view().Rollouts("s").Open == nil {
		t.Error("no rollout has started, want one")
	}
}

// A value that changes together with the description must still reach the hosts.
func TestNewDescriptionWithANewValue(t *testing.T) {
	w := newWorld(t)
	w.parameter("/motd", "old")
	parameters := map[string][]string{"Path": {"/etc/motd"}, "Content": {"{{ssm:/motd}}"}}
	a := desired{Schedule: fleet.ScheduleOnce, Document: "Fleet-File", Parameters: parameters}
	w.associate("ada", a)
	w.pass()

	w.define("ada", "Parameter", "/motd", "new", "Type", "String")
	a.Description = "new"
	w.associate("ada", a)

	if w.view().Rollouts("s").Open == nil {
		t.Error("no rollout has started, want one")
	}
}
