package engine

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// The document outer runs inner. Each reads a parameter, and inner's is a secret.
const (
	outer = `{"schemaVersion":"2.2","parameters":{"Name":{"type":"String"},"Port":{"type":"String","default":"{{ssm:/web/port}}"}},` +
		`"mainSteps":[{"action":"aws:runDocument","name":"s",
		"inputs":{"documentType":"SSMDocument","documentPath":"inner","documentParameters":{"Port":"{{ Port }}"}}}]}`
	inner = `{"schemaVersion":"2.2","parameters":{"Port":{"type":"String"}},"mainSteps":[{"action":"aws:runShellScript","name":"s",
		"inputs":{"runCommand":["first {{ Port }} {{ssm-secure:/db/password}}"]}}]}`
	baseline = `{"OperatingSystem":"DEBIAN","PatchGroups":["web"],"ApprovedPatches":["curl"]}`
)

// documents stores a nested document with a parameter and a secret, and returns a task that pins it.
func (w *world) documents() task {
	w.t.Helper()
	w.define("ada", "Document", "outer", outer)
	w.define("ada", "Document", "inner", inner)
	w.define("ada", "Parameter", "/web/port", "8080", definition.ParameterType, "String")
	w.define("ada", "Parameter", "/db/password", "ciphertext", definition.ParameterType, definition.TypeSecureString)

	t := task{Document: "outer", Parameters: map[string][]string{"Name": {"shop"}}}
	asAda := &run{View: w.view(), owner: w.view().Operator("ada")}
	testcheck.NoError(w.t, commandbuild.Pin(commandbuild.StoreFunc(asAda.findReadableDefinition), &t))
	return t
}

// Voters of different releases must derive the same bytes, or no window runs during an upgrade.
func TestGolden(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.MinLevel)
	w.host("b", definition.PatchGroup, "web")
	w.define("ada", "Baseline", "web", baseline)
	nested := w.documents()
	nested.Priority = 1
	w.put("ada", task{Script: "echo {{WINDOW_ID}}", RunAs: "app"}, nested, task{Priority: 2, Patch: fleet.PatchInstall, Canary: 1})
	w.offline = "c"

	// Two runs are due, so the first is missed. The second has four commands, including the canary's.
	w.tick(2 * time.Hour)
	for range 4 {
		w.succeed()
	}
	w.want("Incomplete: t1[abcv] Incomplete, t2[abcv] Incomplete, t3[a] Success, t3[bcv] Incomplete")

	var got []byte
	for _, e := range w.entries {
		got = fmt.Appendf(got, "record %x\n", e.Record)
		if e.Command != nil {
			got = fmt.Appendf(got, "request %s\n", e.Command.Request)
		}
	}
	testcheck.Golden(t, "derived.golden", got)
}

// A window runs its tasks in order of priority, and those of equal priority together. After a task that
// did not succeed, it continues unless the task has StopOnFailure.
func TestOrderOfTasks(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"priorities": func(w *world) {
			w.put("ada", task{Priority: 2}, task{Priority: 1}, task{Priority: 1, Targets: targets{named("a")}})
			w.tick(time.Hour)

			w.report(fleet.Success, "abc")
			w.want("InProgress: t2[abcv] InProgress, t3[a] Success")

			w.report(fleet.Failed, "v")
			w.succeed()
			w.want("Failed: t2[abcv] Failed, t3[a] Success, t1[abcv] Success")
			w.wantHosts(fleet.HostCounts{Succeeded: 3, Failed: 1})
		},
		"StopOnFailure": func(w *world) {
			w.put("ada", task{StopOnFailure: true, MaxErrors: "0"}, task{Priority: 1})
			w.tick(time.Hour)

			w.report(fleet.Failed, "a")
			w.want("Failed: t1[abcv] Failed, t2[] Skipped", "MaxErrors")
			w.wantHosts(fleet.HostCounts{Failed: 1, NotStarted: 3})
		},
		"StopOnFailure after a cancelled command": func(w *world) {
			w.put("ada", task{StopOnFailure: true}, task{Priority: 1})
			w.tick(time.Hour)

			cancel := entry.CancelCommandV1{CommandId: string(w.command().ID)}
			w.must(&entry.CancelCommand{Authority: w.signed("ada", policy.CancelCommand, cancel)})
			w.expire(5 * time.Minute)
			w.want("Cancelled: t1[abcv] Cancelled, t2[] Skipped")
		},
		"StopOnFailure with offline hosts": func(w *world) {
			w.offline = "c"
			w.put("ada", task{StopOnFailure: true}, task{Priority: 1, StopOnFailure: true, Targets: targets{named("c")}}, task{Priority: 2})
			w.tick(time.Hour)

			w.succeed()
			w.want("Incomplete: t1[abcv] Incomplete, t2[c] Incomplete, t3[] Skipped")
		},
		"no tasks": func(w *world) {
			w.put("ada")
			w.tick(time.Hour)
			w.want("Skipped", "no tasks")
		},
		"pseudo parameters": func(w *world) {
			w.put("ada", task{Script: "x {{ WINDOW_EXECUTION_ID }} {{INVOCATION_ID}} {{OTHER}} {{ssm:/a}}"})
			w.tick(time.Hour)
			w.wantParameters(fmt.Sprintf("x %s %s {{OTHER}} {{ssm:/a}}", w.run, w.command().ID))
		},
	})
}

// A task with canaries runs on them first, and starts its other hosts only if every canary succeeds.
func TestCanaries(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"first by name, if online": func(w *world) {
			w.offline = "a"
			w.put("ada", task{Canary: 1})
			w.tick(time.Hour)
			w.want("InProgress: t1[b] InProgress")

			w.succeed()
			w.succeed()
			w.want("Incomplete: t1[b] Success, t1[acv] Incomplete")
			w.wantHosts(fleet.HostCounts{Succeeded: 3, Offline: 1})
		},
		"named": func(w *world) {
			w.put("ada", task{CanaryHosts: new(named("c", "v"))})
			w.tick(time.Hour)

			w.report(fleet.Success, "v")
			w.report(fleet.Failed, "c")
			w.want("Failed: t1[cv] Failed", "a canary did not succeed")
			w.wantHosts(fleet.HostCounts{Succeeded: 1, Failed: 1, NotStarted: 2})
		},
		"only voters": func(w *world) {
			w.eligible = []fleet.NodeID{nodeID("c")}
			voters := targets{{Without: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}}
			w.put("ada", task{Canary: 1, Targets: voters}, task{Canary: 1, Targets: voters, Patch: fleet.PatchInstall})

			w.tick(time.Hour)
			w.want("InProgress: t1[c] InProgress, t2[cv] InProgress")
		},
		"not among the hosts": func(w *world) {
			w.put("ada", task{CanaryHosts: new(named("c")), Targets: targets{named("a", "b")}})
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "none of the canaries")
		},
		"unreachable": func(w *world) {
			w.put("ada", task{Canary: 1})
			w.tick(time.Hour)
			w.expire(5 * time.Minute)
			w.want("Failed: t1[a] Failed")
		},
	})
}

// The leader writes results into the log, but only a host can sign its own success. No other result lets a
// task continue after its canary.
func TestLeaderCannotFakeACanary(t *testing.T) {
	// forged lets the leader write a result for the canary a.
	forged := func(want string, forge func(*world, *fleet.Command)) func(*world) {
		return func(w *world) {
			w.put("ada", task{Canary: 1, StopOnFailure: true}, task{Priority: 1})
			w.tick(time.Hour)

			forge(w, w.command())
			w.tick(0)
			w.want(want)
		}
	}

	const failed = "Failed: t1[a] Failed, t2[] Skipped"
	scenarios(t, map[string]func(*world){
		"unsigned":             forged(failed, func(w *world, c *fleet.Command) { w.must(w.result(c, "a", "", fleet.Success)) }),
		"signed by the leader": forged(failed, func(w *world, c *fleet.Command) { w.must(w.result(c, "a", "v", fleet.Success)) }),
		"a signed failure": forged(failed, func(w *world, c *fleet.Command) {
			e := w.result(c, "a", "a", fleet.Failed)
			e.Rows[0].State = fleet.Success
			w.must(e)
		}),
		"a success of another command": forged(failed, func(w *world, c *fleet.Command) {
			other := *c
			other.ID = fleet.CommandID(fleet.DerivedID("other"))
			e := w.result(&other, "a", "a", fleet.Success)
			e.Command = c.ID
			w.must(e)
		}),
		"not started": forged("TimedOut: t1[a] TimedOut, t2[] TimedOut", func(w *world, c *fleet.Command) {
			w.must(w.result(c, "a", "", fleet.Terminated))
		}),
		"archived in a snapshot": forged(failed, func(w *world, c *fleet.Command) {
			sealed := *c
			sealed.Ended, sealed.History = w.stamp(), &fleet.History{}
			w.write(func(txn *state.Txn) { txn.PutCommand(&sealed) })
		}),
		"all others offline": func(w *world) {
			w.offline, w.eligible = "ab", []fleet.NodeID{nodeID("c")}
			w.put("ada", task{Canary: 1})
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "offline")
		},
	})
}

// Host a reports success, but a leader of release 0.6.0 finds no evidence of patching. Like that leader,
// a voter counts it as a failure of a patch task. A script needs no evidence.
func TestPatchSuccessWithoutEvidence(t *testing.T) {
	with := func(t task, want, reason string, hosts fleet.HostCounts) func(*world) {
		return func(w *world) {
			t.Targets = targets{named("a", "b")}
			w.put("ada", t)
			w.tick(time.Hour)

			index, _ := state.TargetIndex(w.command(), nodeID("a"))
			w.doubtful = map[uint32]bool{doubtfulKey(0, index): true}
			w.succeed()

			w.want(want, reason)
			w.wantHosts(hosts)
		}
	}

	scenarios(t, map[string]func(*world){
		"scan": with(task{Patch: fleet.PatchScan},
			"Failed: t1[ab] Failed", "older agent", fleet.HostCounts{Succeeded: 1, Failed: 1}),
		"canary": with(task{Patch: fleet.PatchInstall, Canary: 1},
			"Failed: t1[a] Failed", "older agent", fleet.HostCounts{Failed: 1, NotStarted: 1}),
		"script": with(task{}, "Success: t1[ab] Success", "", fleet.HostCounts{Succeeded: 2}),
	})
}

// Voters are not patched while one of them is offline. Otherwise the patched voter would wait
// for the offline one until the window's cutoff, and block the next task.
func TestVotersAreWithheldWhileOneIsOffline(t *testing.T) {
	with := func(hosts fleet.WindowTarget, want string, counts fleet.HostCounts) func(*world) {
		return func(w *world) {
			// Host c is a second voter, and is offline.
			trust := *w.view().Trust()
			trust.Voters = append(slices.Clip(trust.Voters), identity.TrustVoter{Node: nodeID("c"), Key: key("other").Public()})
			w.write(func(txn *state.Txn) { txn.PutTrust(&trust) })
			w.offline = "c"
			w.put("ada", task{Patch: fleet.PatchInstall, Canary: 1, Targets: targets{hosts}}, task{Priority: 1, Targets: targets{hosts}})

			w.tick(time.Hour)
			for range 3 {
				w.succeed()
			}

			w.want(want, "voters were not patched")
			w.wantHosts(counts)
		}
	}

	scenarios(t, map[string]func(*world){
		"with others": with(named("a", "b", "c", "v"),
			"Incomplete: t1[a] Success, t1[bc] Incomplete, t2[abcv] Incomplete", fleet.HostCounts{Succeeded: 2, Offline: 1, Partial: 1}),
		"alone": with(named("v"), "Incomplete: t1[] Incomplete, t2[v] Success", fleet.HostCounts{Partial: 1}),
	})
}

// The window's cutoff is 20 minutes after its start. No host starts after it, and running hosts continue
// unless the task asks to cancel them. Offline hosts never count as successes.
func TestOfflineHostsAndCutoff(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"all offline": func(w *world) {
			w.offline = "*"
			w.put("ada", task{})
			w.tick(time.Hour)
			w.want("Incomplete: t1[abcv] Incomplete")
		},
		"DeliverWithin ends at the cutoff": func(w *world) {
			w.offline = "ab"
			w.put("ada", task{DeliverWithin: "2h"})
			w.tick(time.Hour)
			if c := w.command(); c.NotAfter != w.now.Add(20*time.Minute).UnixNano() {
				w.t.Errorf("hosts can start for %s, want 20m", time.Duration(c.NotAfter-c.Created))
			}

			w.report(fleet.Success, "acv")
			w.expire(25 * time.Minute)
			w.wantHosts(fleet.HostCounts{Succeeded: 3, Offline: 1})
		},
		"a host that never reports": func(w *world) {
			w.put("ada", task{})
			w.tick(time.Hour)
			w.report(fleet.InProgress, "a")
			w.report(fleet.Success, "bcv")

			// Without a schedule, no later run takes the place of this one while a times out.
			w.run = w.view().OpenExecutions()[0].ID
			w.define("ada", fleet.WindowType, "w", `{"Duration":"1h"}`)
			w.expire(72 * time.Hour)
			w.want("Failed: t1[abcv] Failed")
		},
		"running hosts continue": func(w *world) {
			w.put("ada", task{}, task{Priority: 1})
			w.tick(time.Hour)
			w.report(fleet.InProgress, "abcv")

			w.tick(20 * time.Minute)
			w.succeed()
			w.want("TimedOut: t1[abcv] Success, t2[] TimedOut", "cutoff")
		},
		"every failed task is named": func(w *world) {
			w.put("ada", task{Canary: 1}, task{Priority: 1})
			w.tick(time.Hour)

			w.report(fleet.Failed, "a")
			w.report(fleet.Failed, "abcv")
			w.want("Failed: t1[a] Failed, t2[abcv] Failed",
				"task t1: a canary did not succeed, so the other hosts were not started; task t2 failed")
		},
		"running hosts are cancelled": func(w *world) {
			w.put("ada", task{CutoffBehavior: fleet.CancelTask})
			w.tick(time.Hour)
			w.report(fleet.InProgress, "abcv")

			w.tick(20*time.Minute - 1)
			if w.command().Cancelled() {
				w.t.Error("the command is cancelled just before the cutoff, want it running")
			}

			w.tick(1)
			if !w.command().Cancelled() {
				w.t.Error("the command is still running at the cutoff, want it cancelled")
			}

			w.report(fleet.Cancelled, "abcv")
			w.want("TimedOut: t1[abcv] TimedOut")
		},
		"a cancellation hides no failure": func(w *world) {
			w.put("ada", task{CutoffBehavior: fleet.CancelTask, Targets: targets{named("a", "b")}})
			w.tick(time.Hour)
			w.report(fleet.Undeliverable, "a")

			w.tick(20 * time.Minute)
			w.expire(0)
			w.want("Failed: t1[ab] Failed")
		},
		"an installation is never cancelled": func(w *world) {
			install := task{Patch: fleet.PatchInstall, CutoffBehavior: fleet.CancelTask, Targets: targets{named("a")}}
			testcheck.Error(w.t, Check(w.view(), hourly(install), w.view().Operator("ada")), fleet.Invalid, "CutoffBehavior")

			// The leader rejects this task. If it is stored anyway, neither a stop nor the cutoff cancels it.
			w.put("ada", install)
			w.tick(time.Hour)
			w.report(fleet.Staged, "a")
			w.releaseStaged()
			w.report(fleet.InProgress, "a")

			w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run})
			w.tick(20 * time.Minute)

			if w.command().Cancelled() {
				w.t.Error("the installation was cancelled, want it running")
			}
		},
	})
}

// An hourly window starts a run between the full hour and its cutoff, 20 minutes later. A run that cannot
// start is recorded as Missed or Skipped, and a change of the clock repeats none.
func TestWhenRunsStart(t *testing.T) {
	start := entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"}
	putWindow := func(w *world) { w.put("ada", task{}) }

	scenariosAfter(t, putWindow, map[string]func(*world){
		"not early": func(w *world) {
			w.tick(time.Hour - 1)
			w.wantHistory("")
		},
		"late": func(w *world) {
			w.tick(80*time.Minute - 1)
			w.wantHistory("1 InProgress")
		},
		"missed": func(w *world) {
			w.tick(80 * time.Minute)
			w.wantHistory("1 Missed")

			// One record stands for several missed runs in a row.
			w.tick(4*time.Hour + 10*time.Minute)
			w.want("Missed", "the 3 runs before it")

			w.tick(100 * time.Minute)
			w.wantHistory("1 Missed, 5 Missed, 6 Missed, 7 InProgress")
		},
		"overlap": func(w *world) {
			w.tick(time.Hour)
			w.tick(time.Hour)
			w.want("Skipped", "overlaps")

			w.succeed()
			w.tick(time.Hour)
			w.wantHistory("1 Success, 2 Skipped, 3 InProgress")
		},
		"paused": func(w *world) {
			// A window is paused while its version has this label. Version 0 means none.
			move := func(from, to uint32) {
				item := entry.DefineItemV1{Name: "w", Expect: 1, Labels: []entry.LabelMoveV1{{Label: fleet.PausedLabel, From: from, To: to}}}
				request := entry.DefineV1{Items: []entry.DefineItemV1{item}}
				w.must(&entry.Define{Type: fleet.WindowType, Authority: w.signed("ada", policy.DefineWindow, request)})
			}

			move(0, 1)
			w.tick(time.Hour)
			w.want("Skipped", "paused")

			// An operator can still start it.
			w.signal("ada", start)
			w.tick(0)
			w.succeed()

			move(1, 0)
			w.tick(time.Minute)
			w.tick(time.Hour)
			w.wantHistory("1 Skipped, 1 Success, 2 InProgress")
		},
		"frozen": func(w *world) {
			twoHours := []fleet.FreezePeriod{{From: founded, Until: founded.Add(2 * time.Hour)}}
			oneYear := []fleet.FreezePeriod{{From: founded, Until: founded.AddDate(1, 0, 0)}}
			w.define("ada", fleet.FreezeType, "sale", string(w.json(fleet.Freeze{Periods: twoHours})))
			w.define("ada", fleet.FreezeType, "other", string(w.json(fleet.Freeze{Windows: []string{"db-*"}, Periods: oneYear})))

			w.tick(time.Hour)
			w.want("Skipped", "change freeze sale")

			// A manual start is skipped too, unless it ignores the freeze.
			for _, ignore := range []bool{false, true} {
				w.signal("ada", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w", IgnoreFreeze: ignore})
				w.tick(0)
			}
			w.succeed()

			// The sale is over, and the other freeze does not cover this window.
			w.tick(time.Hour)
			w.wantHistory("1 Skipped, 1 Skipped, 1 Success, 2 InProgress")
		},
		"clocks set back": func(w *world) {
			w.tick(time.Hour)
			w.succeed()

			w.tick(-30 * time.Minute)
			w.tick(31 * time.Minute)
			w.tick(time.Hour)
			w.wantHistory("1 Success, 2 InProgress")
		},
		"clocks far ahead, then corrected": func(w *world) {
			w.tick(2400 * time.Hour)
			w.succeed()

			w.ahead = 2400 * time.Hour
			w.tick(-2399 * time.Hour)
			w.wantHistory("1000 Missed, 2000 Missed, 2399 Missed, 2400 Success, 1 InProgress")
		},
		"fleet time ahead": func(w *world) {
			w.ahead = 1000 * time.Hour
			w.put("ada", task{DeliverWithin: "1h"})
			w.signal("ada", start)
			w.tick(0)
			w.succeed()

			// The run starts five minutes late by the wall clock, which leaves 15 until the cutoff.
			w.tick(65 * time.Minute)
			w.wantHistory("0 Success, 1 InProgress")
			if c := w.command(); c.NotAfter-c.Created != int64(15*time.Minute) {
				w.t.Errorf("hosts can start for %s, want 15m", time.Duration(c.NotAfter-c.Created))
			}
		},
		"requested without a quorum": func(w *world) {
			w.signal("ada", start)
			w.tick(20 * time.Minute)
			w.want("Missed")
		},
	})
}

// A run keeps the version of the window that it started with. A stop, or the removal of the window or its
// owner, starts no more hosts, but lets the running ones finish.
func TestChangesDuringARun(t *testing.T) {
	// during makes a change while a runs the first task, and b has not accepted it.
	during := func(change func(*world), want, reason string) func(*world) {
		return func(w *world) {
			w.operator("bob", policy.Admin)
			w.put("bob", task{Targets: targets{named("a", "b")}, DeliverWithin: "2m"}, task{Priority: 1})
			w.tick(time.Hour)
			w.report(fleet.InProgress, "a")

			change(w)
			w.tick(0)
			for index := range uint32(2) {
				if got := w.view().Invocation(w.command().ID, index).State; got == fleet.CancelInProgress {
					w.t.Errorf("target %d is %v, want no running host to be cancelled", index, got)
				}
			}

			w.report(fleet.Success, "a")
			w.expire(5 * time.Minute)
			w.succeed()
			w.want(want, reason)
		}
	}

	scenarios(t, map[string]func(*world){
		"edit": during(func(w *world) { w.put("ada", task{Name: "new"}) }, "Incomplete: t1[ab] Incomplete, t2[abcv] Success", ""),
		"rm and put": during(func(w *world) {
			w.define("ada", fleet.WindowType, "w", "")
			w.put("ada", task{}, task{Priority: 1})
		}, "Cancelled: t1[ab] Cancelled", "removed"),
		"stop": during(func(w *world) { w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run}) },
			"Cancelled: t1[ab] Cancelled, t2[] Cancelled", "stopped by ada"),
		"stop before a start is in the log": func(w *world) {
			w.put("ada", task{Targets: targets{named("a", "b")}})
			w.tick(time.Hour)

			w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run})

			if c := w.command(); c.Count(fleet.Pending) != 2 {
				w.t.Errorf("got the counts %v, want both hosts pending, because they may be running", c.Counts)
			}
		},
		"removed owner": during(func(w *world) { w.dismiss("bob") }, "Failed: t1[ab] Cancelled, t2[] Cancelled", "owner bob"),
	})
}

// A run uses the parameters, labels, baselines and hosts of the time when it starts. Documents stay as
// they were when the window was stored, unless the task follows them.
func TestChangesAfterPut(t *testing.T) {
	edited := func(follow bool, want string) func(*world) {
		return func(w *world) {
			t := w.documents()
			if follow {
				t.Pinned, t.FollowDocuments = nil, true
			}
			w.put("ada", t)

			w.define("ada", "Document", "inner", strings.Replace(inner, "first", "second", 1))
			w.define("ada", "Parameter", "/web/port", "9090", definition.ParameterType, "String")
			w.tick(time.Hour)

			w.wantParameters(want, "9090")
		}
	}

	scenarios(t, map[string]func(*world){
		"pinned document":    edited(false, "first"),
		"following document": edited(true, "second"),
		"pinned document removed and put again": func(w *world) {
			w.put("ada", w.documents())

			w.define("ada", "Document", "inner", "")
			w.define("ada", "Document", "inner", strings.Replace(inner, "first", "second", 1))
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "inner")
		},
		"labels": func(w *world) {
			w.put("ada", task{Targets: targets{{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}}})

			w.host("a", "role", "db")
			w.host("d", "role", "web")
			w.tick(time.Hour)
			w.want("InProgress: t1[bd] InProgress")
		},
		"baselines": func(w *world) {
			w.put("ada", task{Patch: fleet.PatchScan})

			w.host("b", definition.PatchGroup, "web")
			w.define("ada", "Baseline", "web", baseline)
			w.tick(time.Hour)
			w.wantParameters("web:1\n"+string(nodeID("b")), "curl")
		},
		"replaced and removed hosts": func(w *world) {
			w.put("ada",
				task{Targets: targets{named("a", "b")}},
				task{Targets: targets{{All: true, ExcludeIds: []fleet.NodeID{nodeID("a")}}}},
				task{Targets: targets{named("b")}})

			w.host("d", "role", "web")
			w.removeHost("a", nodeID("d"))
			w.removeHost("b", "")
			w.tick(time.Hour)
			w.succeed()

			// The replacement d is both targeted and excluded in the place of a.
			w.want("Failed: t1[d] Success, t2[cv] Success, t3[] Failed", "no hosts match")
		},
	})
}

// A run can do only what the window's owner may do at that time. The owner wes has the role web, which
// permits commands on a and b.
func TestRunsHaveTheOwnersPermissions(t *testing.T) {
	// web redefines that role: commands on the hosts with a label, and the secrets below some paths.
	web := func(w *world, label string, paths ...string) {
		rules := []fleet.AccessRule{{Operations: []string{policy.SendCommand}, Labels: map[string]string{"role": label}}}
		if len(paths) > 0 {
			rules = append(rules, fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: paths})
		}
		w.define("ada", fleet.RoleType, "web", string(policy.Encode(&fleet.AccessRole{Rules: rules})))
	}

	// rollout starts tasks with a one-minute lease, which expires while a and b run the first.
	rollout := func(w *world, tasks ...task) {
		lease := entry.CreateLeaseV1{Name: "ci", PublicKey: publicKey("ci"), Roles: []string{"web"}, Until: w.now.Unix() + 60}
		w.must(&entry.CreateLease{Authority: w.signed("ada", "CreateLease", lease)})

		content := hourly(tasks...)
		content.Schedule = ""
		w.signal("ci", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: string(w.json(content))})
		w.tick(0)

		w.report(fleet.InProgress, "ab")
		w.tick(2 * time.Minute)
		w.succeed()
	}

	addOwner := func(w *world) {
		web(w, "web")
		w.operator("wes", "web")
	}

	scenariosAfter(t, addOwner, map[string]func(*world){
		"voters and eligible hosts are excluded": func(w *world) {
			w.host("v", "role", "web")
			w.eligible = []fleet.NodeID{nodeID("b")}
			w.put("wes", task{}, task{Targets: targets{named("b")}}, task{Targets: targets{named("v")}})
			w.tick(time.Hour)
			w.want("InProgress: t1[a] InProgress, t2[] Failed, t3[] Failed")
		},
		"changed role": func(w *world) {
			w.put("wes", task{}, task{Targets: targets{named("a")}})
			testcheck.NoError(w.t, WindowProblem(w.view(), w.view().Window("w"), w.stamp()))

			web(w, "db")
			testcheck.Error(w.t, WindowProblem(w.view(), w.view().Window("w"), w.stamp()), fleet.Denied, "task t2: Targets")

			w.tick(time.Hour)
			w.want("InProgress: t1[c] InProgress, t2[] Failed")
		},
		"secrets": func(w *world) {
			w.put("wes", w.documents())
			web(w, "web", "/web")
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "/db/password")

			// A parameter value that imitates a resolved secret is checked too.
			web(w, "web", "/web", "/db")
			crafted := w.documents()
			crafted.Parameters["Port"] = []string{policy.SecretMark + "/root/key:1}}"}
			w.put("wes", crafted)
			w.tick(time.Hour)
			w.want("Failed: t1[] Failed", "/root/key")

			// Without that value, the wider role is enough.
			w.put("wes", w.documents())
			w.tick(time.Hour)
			w.want("InProgress: t1[ab] InProgress")
		},
		"patcher": func(w *world) {
			w.operator("pat", "patcher")
			w.host("a", definition.PatchGroup, "web")
			w.define("ada", "Baseline", "web", baseline)
			w.put("pat", task{Patch: fleet.PatchInstall, Canary: 1}, task{}, task{Patch: fleet.PatchScan, Baseline: "web"})

			w.tick(time.Hour)
			w.want("InProgress: t1[a] InProgress, t2[] Failed, t3[abcv] InProgress")
		},
		"service account": func(w *world) {
			w.operator("bot", "web")
			w.operator("bob", policy.Admin)
			w.define("bob", fleet.WindowType, "w", string(w.json(hourly(task{}))), fleet.OwnerAttribute, "bot")
			w.dismiss("bob")
			w.tick(time.Hour)

			w.want("InProgress: t1[ab] InProgress")
			if got := w.command().Operator; got != "bot" {
				w.t.Errorf("the command's operator is %s, want bot", got)
			}
		},
		"a new operator with an old name": func(w *world) {
			w.put("wes", task{})
			w.dismiss("wes")
			w.operator("wes#2", policy.Admin)
			w.tick(time.Hour)
			w.want("Failed", "owner wes was removed")
		},
		"a removed starter": func(w *world) {
			w.put("wes", task{})
			w.operator("bob", policy.Admin)
			w.signal("bob", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"})
			w.dismiss("bob")
			w.tick(0)
			w.want("Failed", "bob, who started it")
		},
		"a lease expires": func(w *world) {
			rollout(w, task{}, task{Priority: 1})
			w.want("Failed: t1[ab] Success, t2[] Cancelled", "ci, who started it")
		},
		"a lease expires when all hosts have started": func(w *world) {
			rollout(w, task{})
			w.want("Success: t1[ab] Success")
		},
	})
}

// A record or entry over its limit would leave an execution open for ever.
func TestLargestExecutionFits(t *testing.T) {
	w := newWorld(t)
	w.write(func(txn *state.Txn) {
		for i := range entry.MaxTargetNodes - 4 { // the world already has four hosts
			txn.PutNode(&fleet.Node{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: "x", Key: fleet.PublicKey{byte(i), byte(i >> 8)}})
		}
	})

	// The largest script goes to the most hosts, and the record lists each as offline.
	w.offline = "*"
	w.put("ada", task{Script: strings.Repeat("x", 63<<10)})
	w.tick(time.Hour)
	w.wantHosts(fleet.HostCounts{Offline: entry.MaxTargetNodes})

	// The same record, with every step, list and text at its limit.
	d, err := entry.ParseDerived(w.entries[0].Record)
	testcheck.NoError(t, err)
	e, name, many := &d.Execution, strings.Repeat("n", 128), entry.MaxTargetNodes
	step, hosts := e.Steps[0], w.execution().Hosts.Offline
	e.Name, e.Owner, e.StartedBy = name, fleet.OperatorName(name), fleet.OperatorName(name)
	e.Reason = truncateReason(strings.Repeat("r", 999))
	e.Hosts = fleet.HostOutcomes{Failed: hosts, Offline: hosts, NotStarted: hosts, Partial: hosts}

	step.Task, step.Reason, step.Canaries, step.Installs, step.Cancelled = name, e.Reason, true, true, true
	step.Counts = fleet.HostCounts{Succeeded: many, Failed: many, Offline: many, NotStarted: many, Partial: many}
	e.Steps = nil
	for range 2 * window.MaxTasks { // a task can have a step for its canaries
		e.Steps = append(e.Steps, step)
	}

	// Its entry also has the largest command, and the signatures of five voters.
	largest := *w.entries[0]
	largest.Record = d.Encode()
	largest.Command = &entry.DerivedCommand{Request: make([]byte, entry.MaxDerivedCommand), Version: "1000000000"}
	for range 4 {
		largest.Signatures = append(largest.Signatures, largest.Signatures[0])
	}

	if _, err := entry.Encode(&largest); err != nil {
		t.Errorf("the largest entry cannot be encoded: %v", err)
	}
	if got := len(largest.Record); got > entry.MaxRecord {
		t.Errorf("the record has %d bytes, want at most %d", got, entry.MaxRecord)
	}
}
