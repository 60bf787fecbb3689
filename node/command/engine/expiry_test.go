package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A person's login ends while their run has drained a host. After an expiry or a logout, the run still
// undrains it. After a revocation, with KillAtExpiry, or beyond the grace period, nothing more runs.
func TestRunOutlivesItsLogin(t *testing.T) {
	drain := []string{
		shell("drain", "c", "true"),
		shell("work", "c", "true", "onCancel: 'step:undrain'"),
		shell("more", "c", "true"),
		shell("undrain", "c", "true"),
	}

	// start begins a run one minute before the login expires, and finishes its first step.
	start := func(w *world, terms fleet.RoleTerms, steps ...string) {
		dba := onLabel("db", policy.SendCommand)
		dba.RoleTerms = terms
		w.role("dba", dba)
		w.wait(time.Second)
		w.define("ada", fleet.ProviderType, "ad", `{"LDAP":{"Consoles":["ada"]},"Groups":[{"Group":"DBAs","Roles":["dba"]}]}`)
		w.login("bob@ad")

		w.wait(59 * time.Minute)
		w.runbook("bob@ad", steps...)
		w.succeed()
	}
	logout := func(w *world) { w.logOut("bob@ad", "bob@ad") }

	const (
		cleaned   = "Failed: drain[c] Success, work[c] Success, undrain[c] Success"
		abandoned = "Failed: drain[c] Success, work[c] Success"
	)
	// finishes lets an event happen during the second step, and then every step succeed that still starts.
	finishes := func(terms fleet.RoleTerms, event func(*world), want, reason string) func(*world) {
		return func(w *world) {
			start(w, terms, drain...)

			event(w)
			w.tick(2 * time.Minute)
			for range 3 {
				w.succeed()
			}
			w.want(want, reason)
		}
	}
	none := fleet.RoleTerms{}

	scenarios(t, map[string]func(*world){
		"expiry":     finishes(none, func(*world) {}, cleaned, "expired or logged out"),
		"logout":     finishes(none, logout, cleaned, "expired or logged out"),
		"revocation": finishes(none, func(w *world) { w.revokePerson("bob@ad") }, abandoned, "was revoked"),
		"revocation after expiry": finishes(none, func(w *world) {
			w.wait(2 * time.Minute)
			w.revokePerson("bob@ad")
		}, abandoned, "was revoked"),
		"KillAtExpiry": finishes(fleet.RoleTerms{KillAtExpiry: true}, func(*world) {}, abandoned, "has expired"),
		"renewal": finishes(none, func(w *world) { w.login("bob@ad#2") },
			"Success: drain[c] Success, work[c] Success, more[c] Success, undrain[c] Success", ""),
		"the grace ends": finishes(none, func(w *world) { w.wait(state.CleanupGrace) }, abandoned, "has expired"),
		"a waiting step stops at once": func(w *world) {
			start(w, none, drain[0], "{name: nap, action: 'aws:sleep', inputs: {Duration: PT5H}, onCancel: 'step:undrain'}", drain[2], drain[3])
			w.tick(2 * time.Minute)
			w.succeed()
			w.want("Failed: drain[c] Success, nap[] Cancelled, undrain[c] Success", "expired or logged out")
		},
		"the last step decides": func(w *world) {
			start(w, none, drain[0], drain[2])
			w.tick(2 * time.Minute)
			w.succeed()
			w.want("Success: drain[c] Success, more[c] Success")
		},
		"a child run cleans up": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book(drain...))
			const call = "{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child}, onCancel: 'step:undrain'}"
			start(w, none, call, drain[2], drain[3])

			w.tick(2 * time.Minute)
			for range 3 {
				w.succeed()
			}

			w.want("Failed: call[] Failed")
			w.run = fleet.ChildID(w.run, 0, 0)
			w.want(cleaned, "expired or logged out")
		},
	})
}

// A person's login ends while the canary of their patch installation runs.
func TestInstallationOutlivesItsLogin(t *testing.T) {
	finishes := func(terms fleet.RoleTerms, event func(*world), want, reason string) func(*world) {
		return func(w *world) {
			patcher := onLabel("web", policy.SendCommand)
			patcher.RoleTerms = terms
			w.role("dba", patcher)
			w.wait(time.Second)
			w.define("ada", fleet.ProviderType, "ad", `{"LDAP":{"Consoles":["ada"]},"Groups":[{"Group":"DBAs","Roles":["dba"]}]}`)
			w.login("bob@ad")
			w.wait(59 * time.Minute)

			content := hourly(task{Patch: fleet.PatchInstall, Canary: 1})
			content.Schedule = ""
			w.signal("bob@ad", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: string(w.json(content))})
			w.tick(0)

			event(w)
			w.tick(2 * time.Minute)
			w.succeed()
			w.succeed()
			w.want(want, reason)
		}
	}
	const stopped = "Failed: t1[a] Success, t1[] Cancelled"

	scenarios(t, map[string]func(*world){
		"expiry":       finishes(fleet.RoleTerms{}, func(*world) {}, "Success: t1[a] Success, t1[b] Success", ""),
		"revocation":   finishes(fleet.RoleTerms{}, func(w *world) { w.revokePerson("bob@ad") }, stopped, "was revoked"),
		"KillAtExpiry": finishes(fleet.RoleTerms{KillAtExpiry: true}, func(*world) {}, stopped, "has expired"),
	})
}

// Someone who creates a lease for a service account holds its key, so they cannot also approve its run.
func TestCreatorOfALeaseCannotApproveItsRun(t *testing.T) {
	scenarios(t, map[string]func(*world){"service account": func(w *world) {
		w.role("web", onLabel("web", policy.SendCommand))
		w.operator("bot", "web")
		w.operator("eve")
		req := entry.CreateLeaseV1{
			Name: "ci", PublicKey: publicKey("ci"), Roles: []string{"web"}, Until: w.now.Add(time.Hour).Unix(), Parent: "bot",
		}
		w.must(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", req)})
		w.runbook("ci", "{name: ask, action: 'aws:approve', inputs: {Approvers: [ada, eve]}}")

		testcheck.Error(w.t, w.answer("ada", fleet.SignalApprove), fleet.Denied, "ada created lease ci")

		w.approve("eve")
		w.want("Success: ask[] Success")
	}})
}
