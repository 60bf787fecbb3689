package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
)

// Hosts never install patches on their own schedule. The voters start each scheduled run as a rollout with
// a canary, and skip or miss it like the run of a window.
func TestAssociationInstalls(t *testing.T) {
	const canary, noJobs = "InProgress: apply[a] InProgress", "a! b! c! v!"
	daily := desired{Patch: fleet.PatchInstall, Schedule: "rate(1 day)"}

	scenarios(t, map[string]func(*world){
		"hosts get no job": func(w *world) {
			w.associate("ada", desired{
				Document: definition.PatchDocument, Parameters: map[string][]string{"Operation": {fleet.PatchInstall}},
				Schedule: fleet.ScheduleOnce,
			})
			w.want(canary)
			w.pass()
			w.wantKept(noJobs)
			w.wantIdle()
		},
		"a failed canary stops only its own run": func(w *world) {
			w.associate("ada", daily)
			w.report(fleet.Failed, "a")

			w.tick(23 * time.Hour)
			w.want("Failed: apply[a] Failed", "canary")

			w.tick(time.Hour)
			w.want(canary)
			w.succeed()
			if c := w.command(); !c.Turns || c.MaxConcurrency != "10%" || c.MaxErrors != "0" {
				w.t.Errorf("got %+v, want the rate control of a window", c)
			}
		},
		"a late run is missed": func(w *world) {
			w.associate("ada", daily)
			w.pass()

			w.tick(3*24*time.Hour + association.InstallTime)
			w.want("Missed", "could not start in time")

			w.tick(24*time.Hour - association.InstallTime)
			w.want(canary)
		},
		"an overlapped time is skipped": func(w *world) {
			w.associate("ada", desired{Patch: fleet.PatchInstall, Schedule: "rate(5 minutes)"})

			w.wait(6 * time.Minute)
			w.pass()
			w.tick(3 * time.Minute)
			w.want(passed)

			w.tick(time.Minute)
			w.want(canary)
		},
		"a freeze skips a change and a request": func(w *world) {
			oneHour := fleet.Freeze{Periods: []fleet.FreezePeriod{{From: w.now, Until: w.now.Add(time.Hour)}}}
			w.define("ada", fleet.FreezeType, "audit", string(w.json(oneHour)))
			w.associate("ada", daily)
			w.want("Skipped", "audit")
			w.wantKept(noJobs)

			w.rerun("ada")
			w.want("Skipped", "audit")
			if w.execution().Activated {
				w.t.Error("the skipped request activated the association, want it to change nothing")
			}
		},
		"paused": func(w *world) {
			w.associate("ada", daily)
			w.pass()
			w.pause()
			w.wantIdle()
		},
		"editing the baseline starts nothing": func(w *world) {
			w.define("ada", "Baseline", "web", "OperatingSystem: DEBIAN")
			w.associate("ada", desired{Patch: fleet.PatchInstall, Baseline: "web", Schedule: daily.Schedule})
			w.pass()

			w.define("ada", "Baseline", "web", "OperatingSystem: DEBIAN\nRejectedPatches: [nginx]")
			w.tick(time.Hour)
			w.want(passed)
			if list, _ := w.list("a"); list.Find("s").Problem != association.VotersInstall {
				w.t.Errorf("got the list %+v, want the problem %q", list, association.VotersInstall)
			}

			w.tick(23 * time.Hour)
			w.wantParameters("nginx")
		},
	})
}
