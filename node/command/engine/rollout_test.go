package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The first three are summaries of a rollout whose canary is a. In allKeep1, all hosts have version 1.
const (
	passed       = "Success: apply[a] Success, apply[bcv] Success"
	canaryRuns   = "InProgress: apply[a] InProgress"
	canaryFailed = "Failed: apply[a] Failed"
	allKeep1     = "a1 b1 c1 v1"
)

// A new association is rolled out to a canary and then to the other hosts. It enters the hosts' lists only
// after that, and from then on also applies to new hosts.
func TestFirstRollout(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"canary, then the others": func(w *world) {
			w.associate("ada", desired{})
			w.want(canaryRuns)
			w.wantParameters(document.Association, w.execution().Revision)

			w.succeed()
			if c := w.command(); c.MaxConcurrency != "10%" || c.MaxErrors != "10%" {
				w.t.Errorf("got MaxConcurrency %s and MaxErrors %s, want the default of 10%% for both", c.MaxConcurrency, c.MaxErrors)
			}
			w.wantKept("")

			w.succeed()
			w.want(passed)

			w.host("d", "role", "web")
			w.wantKept("a1 b1 c1 d1 v1")
			w.wantIdle()
		},
		"no hosts match": func(w *world) {
			w.associate("ada", desired{Targets: targets{{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"mail"}}}}}})
			w.want("Success", "no hosts match")
			w.wantKept("")

			w.host("c", "role", "mail")
			w.wantKept("c1")
			w.wantIdle()
		},
		"offline hosts do not block it": func(w *world) {
			w.offline = "ac"
			w.associate("ada", desired{})
			w.pass()
			w.want("Incomplete: apply[b] Success, apply[acv] Incomplete")
			w.wantKept(allKeep1)
		},
		"without canaries": func(w *world) {
			w.offline = "abc"
			w.associate("ada", desired{Canary: new(0)})
			w.succeed()
			w.want("Incomplete: apply[abcv] Incomplete")
			w.wantKept(allKeep1)
		},
		"only at the cron time": func(w *world) {
			w.offline = "*"
			w.associate("ada", desired{Schedule: "cron(0 2 * * ? *)", ApplyOnlyAtCronInterval: true})
			w.want("Success", "next scheduled time")
			w.wantKept(allKeep1)
			w.wantIdle()

			w.offline = ""
			w.rerun("ada")
			w.want(canaryRuns)
		},
	})
}

// The leader reports which hosts are offline, and writes their results. Neither lets it activate an
// association that no canary has run.
func TestLeaderCannotSkipCanaries(t *testing.T) {
	// waits checks that the rollout starts only when the offline hosts return, with the given canary.
	waits := func(a desired, offline, eligible, canary string) func(*world) {
		return func(w *world) {
			w.offline, w.eligible = offline, []fleet.NodeID{nodeID(eligible)}
			w.associate("ada", a)
			w.wantIdle()
			if len(w.entries) > 0 {
				w.t.Fatalf("got the rollout %+v, want none to start", w.execution().Execution)
			}
			testcheck.Error(w.t, w.obstacle, fleet.Unavailable, "offline")

			// A manual start does not get around it.
			w.rerun("ada")
			w.want("Failed", "offline")
			w.wantKept("")

			w.offline = ""
			w.tick(0)
			w.want("InProgress: apply[" + canary + "] InProgress")
		}
	}

	// fails checks that the rollout fails if its canaries end in the given way.
	fails := func(a desired, end func(*world)) func(*world) {
		return func(w *world) {
			w.associate("ada", a)
			end(w)

			if e := w.execution(); e.Status != fleet.ExecutionFailed || e.Reason == "" {
				w.t.Errorf("got %+v, want Failed with a reason", e.Execution)
			}
			w.wantKept("")
			w.wantIdle()
		}
	}

	unreachable := func(w *world) {
		for range maxAttempts {
			w.expire(5 * time.Minute)
		}
	}
	forged := func(w *world) {
		w.must(w.result(w.command(), "a", "v", fleet.Success))
		w.tick(0)
	}
	onlyVoterSucceeds := func(w *world) {
		w.report(fleet.Success, "v")
		unreachable(w)
	}
	canaryFails := func(w *world) { w.report(fleet.Failed, "a") }

	scenarios(t, map[string]func(*world){
		"all but the voters are offline": waits(desired{}, "ab", "c", "a"),
		"the named canary is offline":    waits(desired{CanaryHosts: new(named("c"))}, "c", "", "c"),
		"only voters, the first offline": waits(desired{Targets: targets{named("c", "v")}}, "c", "c", "c"),
		"one voter, offline":             waits(desired{Targets: targets{named("v")}}, "v", "", "v"),
		"the canary has just gone offline": func(w *world) {
			w.associate("ada", desired{})
			w.offline = "a"
			w.expire(5 * time.Minute)
			w.want("InProgress: apply[b] InProgress")
		},
		"unreachable":                      fails(desired{MaxErrors: "100%"}, unreachable),
		"the only host is unreachable":     fails(desired{Targets: targets{named("a")}}, unreachable),
		"all hosts are canaries":           fails(desired{CanaryHosts: &fleet.WindowTarget{All: true}}, onlyVoterSucceeds),
		"the only host fails":              fails(desired{Targets: targets{named("a")}, MaxErrors: "100%"}, canaryFails),
		"a forged success":                 fails(desired{MaxErrors: "100%"}, forged),
		"a forged success of the only one": fails(desired{Targets: targets{named("a")}, MaxErrors: "100%"}, forged),
	})
}

// Version 1 is active, and the canary of version 2 is running. Hosts keep version 1 until a rollout passes.
func TestOnlyAPassedRolloutChangesLists(t *testing.T) {
	testcheck.Long(t)
	const unchanged, changed = allKeep1, "a2 b2 c2 v2"

	// second plays the rest of the second rollout, after which the hosts must have the versions in kept.
	second := func(kept string, then func(*world)) func(*world) {
		return func(w *world) {
			w.associate("ada", desired{})
			w.pass()
			w.associate("ada", desired{Script: "date", MaxErrors: "1", MaxConcurrency: "100%"})
			w.wantKept(unchanged)

			then(w)

			w.wantKept(kept)
			w.wantIdle()
		}
	}

	scenarios(t, map[string]func(*world){
		"failed canary": second(unchanged, func(w *world) {
			w.report(fleet.Failed, "a")
			w.want(canaryFailed, "a canary did not succeed")

			w.pause()
			w.resume()
			w.want(canaryFailed)
		}),
		"failed canary, run again": second(changed, func(w *world) {
			w.report(fleet.Failed, "a")
			w.rerun("ada")
			w.pass()
		}),
		"a failed rerun keeps it active": second(changed, func(w *world) {
			w.pass()
			w.rerun("ada")
			w.report(fleet.Failed, "a")
		}),
		"within MaxErrors": second(changed, func(w *world) {
			w.succeed()
			w.report(fleet.Failed, "b")
			w.report(fleet.Success, "cv")
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "within MaxErrors 1")
		}),
		"beyond MaxErrors": second(unchanged, func(w *world) {
			w.succeed()
			w.report(fleet.Failed, "bc")
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "more hosts failed")
		}),
		"beyond MaxErrors with the last host": second(unchanged, func(w *world) {
			w.succeed()
			w.report(fleet.Success, "v")
			w.report(fleet.Failed, "bc")
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "more hosts failed")
		}),
		"a forged success within MaxErrors": second(unchanged, func(w *world) {
			w.succeed()
			w.must(w.result(w.command(), "b", "v", fleet.Success))
			w.report(fleet.Success, "cv")
			w.want("Failed: apply[a] Success, apply[bcv] Failed", "compromised")
		}),
		"superseded": second("a3 b3 c3 v3", func(w *world) {
			superseded := w.run
			w.associate("ada", desired{})
			w.succeed()
			w.want(canaryRuns)
			w.wantKept(unchanged)

			w.pass()

			w.run = superseded
			w.want("Cancelled: apply[a] Success, apply[] Cancelled", "version 3 replaced it")
		}),
		"paused and resumed": second(changed, func(w *world) {
			w.pause()
			w.succeed()
			w.want("Cancelled: apply[a] Success, apply[] Cancelled", "paused")
			w.wantKept("ap bp cp vp")
			w.wantIdle()

			w.resume()
			w.wantKept(unchanged)
			w.pass()
		}),
		"resumed before it has ended": second(changed, func(w *world) {
			w.pause()
			w.resume()
			w.succeed()
			w.want(canaryRuns)
			w.pass()
		}),
		"stopped": second(unchanged, func(w *world) {
			w.stop()
			w.succeed()
			w.want("Cancelled: apply[a] Success, apply[] Cancelled", "stopped by ada")
		}),
		"cancelled": second(unchanged, func(w *world) {
			w.succeed()
			w.cancel()
			w.expire(5 * time.Minute)
			w.want("Cancelled: apply[a] Success, apply[bcv] Cancelled")
		}),
		"cut off": second(unchanged, func(w *world) {
			w.report(fleet.InProgress, "a")
			w.tick(association.RolloutTime)
			w.succeed()
			w.want("TimedOut: apply[a] Success, apply[] TimedOut")
		}),
		"removed": second("", func(w *world) {
			w.dissociate()
			w.succeed()
			w.want("Cancelled: apply[a] Success", "removed")
		}),
		"removed and put again": second("a4 b4 c4 v4", func(w *world) {
			w.dissociate()
			w.associate("ada", desired{})
			w.succeed()
			w.want(canaryRuns)
			w.wantKept("")

			w.pass()
		}),
	})
}

// MaxErrors would tolerate the one failure, but the other hosts were cancelled and prove nothing.
func TestCancelledRolloutDoesNotPassWithinMaxErrors(t *testing.T) {
	w := newWorld(t)
	w.associate("ada", desired{Canary: new(0), MaxErrors: "100%", MaxConcurrency: "100%"})
	w.report(fleet.InProgress, "abcv")
	w.report(fleet.Failed, "a")

	w.cancel()
	w.report(fleet.Cancelled, "bcv")

	w.want("Failed: apply[abcv] Failed", "cancelled")
	w.wantKept("")
}

// A change to a definition that an association uses is rolled out like a new version of the association.
func TestChangedDefinitionsAreRolledOut(t *testing.T) {
	testcheck.Long(t)

	// The lists keep the old value during a rollout and after a failed one.
	rolledOut := func(prepare func(*world) desired, change func(*world), before, after string) func(*world) {
		return func(w *world) {
			w.associate("ada", prepare(w))
			w.pass()

			w.wait(time.Second)
			change(w)
			w.tick(0)
			w.want(canaryRuns)
			w.wantParameters(after)
			w.wantJob("b", before)

			// The canary fails.
			w.report(fleet.Failed, "a")
			w.wantIdle()
			w.wantJob("b", before)

			// A second attempt passes.
			w.rerun("ada")
			w.pass()
			w.wantJob("b", after)
			w.wantIdle()
		}
	}

	edit := func(w *world) { w.define("ada", "Document", "inner", strings.Replace(inner, "first", "second", 1)) }

	scenarios(t, map[string]func(*world){
		"parameter": rolledOut((*world).nested, func(w *world) { w.parameter("/web/port", "9090") }, "8080", "9090"),
		"secret": rolledOut((*world).nested, func(w *world) {
			w.define("ada", "Parameter", "/db/password", "other", definition.ParameterType, definition.TypeSecureString)
		}, "/db/password:1", "/db/password:2"),
		"version label": rolledOut(func(w *world) desired {
			a := w.nested()
			w.define("ada", "Document", "live", strings.Replace(outer, "/web/port", "/web/port:live", 1))
			a.Document, a.Pinned, a.FollowDocuments = "live", nil, true
			w.moveLabel("Parameter", "/web/port", "live", 1)
			w.parameter("/web/port", "9090")
			return a
		}, func(w *world) { w.moveLabel("Parameter", "/web/port", "live", 2) }, "8080", "9090"),
		"followed document": rolledOut(func(w *world) desired {
			a := w.nested()
			a.Pinned, a.FollowDocuments = nil, true
			return a
		}, edit, "first", "second"),
		"baseline": rolledOut(func(w *world) desired {
			w.define("ada", "Baseline", "web", baseline)
			return desired{Patch: fleet.PatchScan, Baseline: "web"}
		}, func(w *world) { w.define("ada", "Baseline", "web", strings.Replace(baseline, "curl", "wget", 1)) }, "curl", "wget"),
		"pinned document, unrelated parameter": func(w *world) {
			w.associate("ada", w.nested())
			w.pass()

			edit(w)
			w.parameter("/other", "1")

			w.want(passed)
			w.wantJob("b", "first")
		},
		"clocks set back": func(w *world) {
			w.associate("ada", w.nested())
			w.pass()

			for _, port := range []string{"1111", "2222", "3333"} {
				w.wait(-time.Hour)
				w.ahead += time.Hour
				w.parameter("/web/port", port)
				w.pass()
				w.wantJob("b", port)
			}
			w.wantIdle()
		},
		"during a rollout": func(w *world) {
			w.associate("ada", w.nested())
			first := w.run

			w.parameter("/web/port", "9090")
			w.succeed()
			w.want(canaryRuns)
			w.pass()
			w.wantJob("b", "9090")

			w.run = first
			w.want("Cancelled: apply[a] Success, apply[] Cancelled", "parameter /web/port changed")
		},
		"removed, forgotten and created again": func(w *world) {
			w.associate("ada", w.nested())
			w.pass()

			// Without its parameter, the association cannot run.
			w.define("ada", "Parameter", "/web/port", "")
			w.wantIdle()
			testcheck.Error(w.t, w.obstacle, fleet.NotFound, "/web/port")
			w.wantKept("a! b! c! v!")

			// The state forgets the removal, so the new parameter has the same version number as the old one.
			w.wait(entry.KeptRemoval)
			w.parameter("/other", "1")
			w.parameter("/web/port", "9090")
			if got := w.view().Newest("Parameter", "/web/port").N; got != 1 {
				w.t.Fatalf("the new parameter has version %d, want 1 again", got)
			}

			w.want(canaryRuns)
			w.wantKept("a! b! c! v!")
			w.pass()
			w.wantJob("b", "9090")
		},
	})
}

// An association cannot install patches through another document, even if a parameter changes later.
func TestAssociationsNeverInstallPatches(t *testing.T) {
	const patcher = `{"schemaVersion":"2.2","parameters":{"Do":{"type":"String","default":"{{ssm:/do}}"}},
		"mainSteps":[{"action":"aws:runDocument","name":"s",
		"inputs":{"documentType":"SSMDocument","documentPath":"` + definition.PatchDocument + `","documentParameters":{"Operation":"{{ Do }}"}}}]}`
	w := newWorld(t)
	check := func(a desired) error { return CheckAssociation(w.view(), complete(a), w.view().Operator("ada")) }

	install := desired{Document: definition.PatchDocument, Parameters: map[string][]string{"Operation": {fleet.PatchInstall}}}
	testcheck.NoError(t, check(install))

	// A parameter chooses the operation, and is harmless at first.
	w.define("ada", "Document", "patcher", patcher)
	w.parameter("/do", fleet.PatchScan)
	nested := desired{Document: "patcher", FollowDocuments: true}
	testcheck.NoError(t, check(nested))
	w.associate("ada", nested)
	w.pass()

	// When it changes, no rollout starts, and the hosts keep scanning.
	w.parameter("/do", fleet.PatchInstall)
	testcheck.Error(t, check(nested), fleet.Invalid, "through another document")
	testcheck.Error(t, w.obstacle, fleet.Invalid, "through another document")
	w.want(passed)
	w.wantJob("a", "/do\nScan")

	// Apply stores any content that an operator signed.
	nested.Parameters = map[string][]string{"Do": {fleet.PatchInstall}}
	w.associate("ada", nested)
	w.rerun("ada")
	w.want("Failed", "through another document")
	w.wantKept(allKeep1)
}

// Hosts trust the association parameter in a derived command, so only rollouts may set it.
func TestOnlyRolloutsCarryTheMark(t *testing.T) {
	w := newWorld(t)
	mark := map[string][]string{document.Association: {"other", "7", "forged"}}

	w.put("ada", task{Parameters: mark})
	w.tick(time.Hour)
	if got := w.command().Parameters; strings.Contains(string(got), document.Association) {
		t.Errorf("a window sent %q, want no %s", got, document.Association)
	}

	w.associate("ada", desired{Parameters: mark})
	w.wantParameters(w.execution().Revision)
	w.pass()
	if got := string(w.command().Parameters) + w.job("a"); strings.Contains(got, "forged") {
		t.Errorf("an association sent %q, want its own mark to be replaced", got)
	}
}

// A rollout reaches more hosts than the Targets of a request can list. An oversized entry would block it forever.
func TestRolloutInALargeFleet(t *testing.T) {
	for name, a := range map[string]desired{"script": {Script: strings.Repeat("x", 60<<10)}, "scan": {Patch: fleet.PatchScan}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.define("ada", "Baseline", "web", baseline)
			w.write(func(txn *state.Txn) {
				for i := range entry.MaxTargetNodes + 1 { // their IDs are before the canary's
					txn.PutNode(&fleet.Node{
						ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: "x", Key: fleet.PublicKey{byte(i), byte(i >> 8)},
						Labels: map[string]string{definition.PatchGroup: "web"},
					})
				}
			})
			w.offline = "x"

			w.associate("ada", a)
			w.want(canaryRuns)
			w.succeed()

			if got, want := len(w.command().Targets), w.view().NodeCount()-1; got != want {
				t.Errorf("the second step has %d hosts, want the other %d", got, want)
			}
			w.succeed()
			w.wantKept(allKeep1)
		})
	}
}

// A rollout, and the lists that it leaves, cover only what the association's owner may do now. The owner
// wes has the role web, which permits commands on a and b and the secrets below /web and /db.
func TestRolloutsHaveTheOwnersPermissions(t *testing.T) {
	// role redefines that role.
	role := func(w *world, label string, paths ...string) {
		rules := []fleet.AccessRule{
			{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": label}},
			{Operations: []string{"GetSecrets"}, Paths: paths},
		}
		w.define("ada", fleet.RoleType, "web", string(policy.Encode(&fleet.AccessRole{Rules: rules})))
	}
	addOwner := func(w *world) {
		role(w, "web", "/web", "/db")
		w.operator("wes", "web")
	}

	scenariosAfter(t, addOwner, map[string]func(*world){
		"hosts": func(w *world) {
			w.host("v", "role", "web")
			w.associate("wes", desired{})
			w.pass()
			w.want("Success: apply[a] Success, apply[b] Success")
			w.wantKept("a1 b1")

			// The role covers neither the voter nor a host that becomes eligible to vote.
			w.eligible = []fleet.NodeID{nodeID("b")}
			w.wantKept("a1")

			role(w, "db", "/web")
			w.wantKept("c1")
		},
		"a named host": func(w *world) {
			w.associate("wes", desired{Targets: targets{named("a", "b")}})
			w.pass()

			w.host("b", "role", "db")
			w.wantKept("a1")
			problem := AssociationProblem(w.view(), w.view().Newest(fleet.AssociationType, "s"), w.stamp())
			testcheck.Error(w.t, problem, fleet.Denied, "Targets")

			w.rerun("ada")
			w.want("Failed: apply[] Failed", "may not")
		},
		"a secret": func(w *world) {
			w.associate("wes", w.nested())
			w.pass()
			w.wantKept("a1 b1")
			before, _ := w.list("a")

			role(w, "web", "/web")
			w.wantKept("a! b!")
			if after, _ := w.list("a"); !before.Older(after, time.Unix(0, w.stamp())) {
				w.t.Error("a host could be taken back to the list from before the role changed")
			}

			w.rerun("ada")
			w.want("Failed", "/db/password")
		},
		"a document": func(w *world) {
			w.operator("pat", "patcher")
			w.associate("pat", desired{})
			testcheck.Error(w.t, w.obstacle, fleet.Denied, "may not")
			w.wantKept("")

			w.associate("pat", desired{Patch: fleet.PatchScan})
			w.pass()
			w.wantKept("a2 b2 c2 v2")
		},
		"started by another operator": func(w *world) {
			w.associate("wes", desired{})
			w.pass()

			w.rerun("ada")
			w.pass()

			w.want("Success: apply[a] Success, apply[b] Success")
			if got := w.command().Operator; got != "wes" {
				w.t.Errorf("the command's operator is %s, want the owner wes", got)
			}
		},
		"a failed version lends no permissions": func(w *world) {
			w.associate("wes", desired{})
			w.pass()

			w.associate("ada", desired{})
			w.report(fleet.Failed, "a")
			w.wantKept("a1 b1")
		},
		"service account": func(w *world) {
			w.operator("bot", "web")
			w.operator("bob", policy.Admin)
			w.associate("bob", desired{}, fleet.OwnerAttribute, "bot")
			w.dismiss("bob")
			w.pass()
			w.wantKept("a1 b1")
		},
		"removed owner": func(w *world) {
			w.associate("wes", desired{Targets: targets{named("a", "b")}})
			w.pass()

			w.associate("wes", desired{})
			w.dismiss("wes")
			w.succeed()
			w.want("Cancelled: apply[a] Success, apply[] Cancelled", "owner wes")

			// A new operator with the same name does not inherit the association.
			w.wait(time.Second)
			w.operator("wes#2", policy.Admin)
			w.wantIdle()
			testcheck.Error(w.t, w.obstacle, fleet.Denied, "owner wes")
			w.wantKept("a! b!")
		},
		"expired owner": func(w *world) {
			w.associate("wes", desired{Targets: targets{named("a", "b")}})
			w.pass()
			expiring := *w.view().Operator("wes")
			expiring.Until = w.stamp() + int64(time.Hour)
			w.write(func(txn *state.Txn) { txn.PutOperator(&expiring) })

			if got := NewCatalog(w.view(), nil).Expires; got != expiring.Until {
				w.t.Errorf("the catalog expires at %d, want %d", got, expiring.Until)
			}

			w.wait(time.Hour)
			w.parameter("/other", "1")
			w.wantKept("a! b!")
		},
	})
}
