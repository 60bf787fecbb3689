package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// SSM's user guide, "About targets and rate controls in State Manager associations": an association
// runs at once when it is created or updated, and "error thresholds are enforced for the current interval".
func TestAssociationFollowsSSM(t *testing.T) {
	const running, waiting = "InProgress: apply[abcv] InProgress", "aw bw cw vw"
	limited := desired{Mode: fleet.ModeSSM, Schedule: "rate(1 minute)", MaxConcurrency: "1", MaxErrors: "0"}
	scenarios(t, map[string]func(*world){
		"a failure is tried again, with rate control": func(w *world) {
			w.associate("ada", limited)
			w.report(fleet.Failed, "a")
			w.tick(59 * time.Second)
			w.want("Failed: apply[abcv] Failed")
			w.wantKept(waiting)

			w.tick(time.Second)
			w.want(running)
			if c := w.command(); c.MaxConcurrency != "1" || c.MaxErrors != "0" {
				w.t.Errorf("the scheduled run has the limits %s and %s", c.MaxConcurrency, c.MaxErrors)
			}
		},
		"a failed update is active": func(w *world) {
			w.associate("ada", limited)
			w.succeed()
			update := limited
			update.Script = "new script"
			w.associate("ada", update)
			w.report(fleet.Failed, "a")
			if active := w.view().Rollouts("s").Active.Version; active != 2 {
				w.t.Errorf("version %d is active", active)
			}

			w.tick(time.Minute)
			w.want(running)
			w.wantParameters("new script")
		},
		"without limits, hosts keep the schedule": func(w *world) {
			w.associate("ada", desired{Mode: fleet.ModeSSM})
			w.report(fleet.Failed, "abcv")
			w.wantKept("a1 b1 c1 v1")
			w.wantIdle()
		},
		"hosts do not undo an interrupted update": func(w *world) {
			w.associate("ada", desired{Mode: fleet.ModeSSM})
			w.succeed()
			w.associate("ada", desired{Mode: fleet.ModeSSM, Script: "new script"})
			w.stop()
			w.succeed()
			w.wantKept(waiting)

			w.tick(30 * time.Minute)
			w.succeed()
			w.wantKept("a2 b2 c2 v2")
		},
		"MaxErrors holds hosts back without a schedule": func(w *world) {
			once := limited
			once.Schedule = fleet.ScheduleOnce
			w.associate("ada", once)
			w.report(fleet.Failed, "a")
			w.wantKept(waiting)
			w.wantIdle()

			w.rerun("ada")
			w.succeed()
			w.wantKept("a1 b1 c1 v1")
		},
		"one run makes up for an outage": func(w *world) {
			w.associate("ada", limited)
			w.succeed()
			w.tick(30 * 24 * time.Hour)
			w.want(running)
			w.succeed()
			w.want("Success: apply[abcv] Success")
		},
	})
}

// SSM's API reference, CreateAssociation: Name is a "Command document or Automation runbook", and
// AutomationTargetParameterName is the parameter by which the automation branches out.
func TestAssociationRunsRunbook(t *testing.T) {
	perHost := desired{
		Mode: fleet.ModeSSM, Schedule: "rate(1 hour)",
		Runbook: "r", FollowDocuments: true, TargetParameter: "Host", Targets: targets{{All: true}},
	}
	putRunbook := func(w *world, script string) {
		w.define("ada", fleet.RunbookType, "r", book("parameters: {Host: {type: String, default: c}}", shell("run", "{{ Host }}", script)))
	}
	associate := func(w *world, who string, a desired) {
		putRunbook(w, "true")
		w.define(who, fleet.AssociationType, "s", string(w.json(a)))
		w.tick(0) // starts the rollout
		w.tick(0) // starts its runs
	}

	scenarios(t, map[string]func(*world){
		"for each host, on its schedule": func(w *world) {
			associate(w, "ada", perHost)
			w.report(fleet.Failed, "a")
			w.succeed()
			w.wantHosts(fleet.HostCounts{Succeeded: 3, Failed: 1})
			w.wantKept("")
			w.tick(time.Hour)
			w.want("InProgress: apply[] InProgress")
		},
		"without targets, and again when the runbook changes": func(w *world) {
			associate(w, "ada", desired{Mode: fleet.ModeSSM, Schedule: fleet.ScheduleOnce, Runbook: "r", FollowDocuments: true})
			w.succeed()
			w.wantHosts(fleet.HostCounts{Succeeded: 1})
			w.wantIdle()
			putRunbook(w, "uptime")
			w.tick(0)
			w.want("InProgress: apply[] InProgress")
		},
		"within the owner's role": func(w *world) {
			w.role("web", onLabel("web", policy.SendCommand))
			w.role("reader", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.Read}}}})
			w.operator("bob", "web", "reader")
			associate(w, "bob", perHost)
			w.succeed()
			w.wantHosts(fleet.HostCounts{Succeeded: 2})
		},
		"a started run outlasts the association": func(w *world) {
			associate(w, "ada", perHost)
			w.dissociate()
			w.succeed()
			w.wantHosts(fleet.HostCounts{Succeeded: 4})
		},
		"a freeze skips it": func(w *world) {
			freeze := fleet.Freeze{Periods: []fleet.FreezePeriod{{From: w.now, Until: w.now.Add(time.Hour)}}}
			w.define("ada", fleet.FreezeType, "audit", string(w.json(freeze)))
			associate(w, "ada", perHost)
			w.want("Skipped", "audit")
		},
		"a freeze skips its only run": func(w *world) {
			freeze := fleet.Freeze{Periods: []fleet.FreezePeriod{{From: w.now, Until: w.now.Add(time.Hour)}}}
			w.define("ada", fleet.FreezeType, "audit", string(w.json(freeze)))
			once := perHost
			once.Schedule = fleet.ScheduleOnce
			associate(w, "ada", once)
			w.want("Skipped", "audit")
			if w.execution().Activated {
				w.t.Error("a version that will never run has passed")
			}
			w.wantIdle()
		},
	})
}

// SSM's user guide, "About targets and rate controls in State Manager associations": a new node that
// matches runs the association "immediately, and then [...] according to the schedule".
func TestLateHostStartsItsFirstRun(t *testing.T) {
	weekly := desired{Mode: fleet.ModeSSM, Schedule: "cron(0 2 ? * SUN *)", MaxErrors: "0"}
	join := func(w *world) { w.host("d", "role", "web") }

	scenarios(t, map[string]func(*world){
		"offline or new": func(w *world) {
			w.offline = "b"
			w.associate("ada", weekly)
			w.succeed()
			join(w)
			w.wantKept("aw bf cw df vw")
		},
		"not after MaxErrors stopped the run": func(w *world) {
			serial := weekly
			serial.MaxConcurrency = "1"
			w.associate("ada", serial)
			w.report(fleet.Failed, "a")
			join(w)
			w.wantKept("aw bw cw dw vw")
		},
		"not with ApplyOnlyAtCronInterval": func(w *world) {
			onSchedule := weekly
			onSchedule.ApplyOnlyAtCronInterval = true
			w.associate("ada", onSchedule)
			join(w)
			w.wantKept("aw bw cw dw vw")
		},
	})
}
