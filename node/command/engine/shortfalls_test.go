package engine

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// What hosts report for a document that succeeds without running all of its steps.
const (
	skippedOnlyStep    = `skipped: unsatisfied preconditions: "StringEquals": [platformType, Windows]`
	skippedEveryStep   = "no step was run here"
	skippedOtherSystem = "skipped: onWindows" // the step for this system ran
	skippedUnsupported = "skipped: aws:applications is not supported on Linux; skipped: install"
)

const (
	onWebHosts = "Targets: [{Key: 'tag:role', Values: [web]}]"
	shellTrue  = "DocumentName: AWS-RunShellScript, Parameters: {commands: ['true']}"

	toleratesOne = "{name: s, action: 'aws:runCommand', inputs: {" + shellTrue + ", MaxErrors: '1', " + onWebHosts + "}}"
	continues    = "{name: s, action: 'aws:runCommand', onFailure: Continue, inputs: {" + shellTrue + ", " + onWebHosts + "}}"

	firstOnWeb  = "{name: first, action: 'aws:runCommand', inputs: {" + shellTrue + ", " + onWebHosts + "}}"
	secondOnWeb = "{name: second, action: 'aws:runCommand', inputs: {" + shellTrue + ", " + onWebHosts + "}}"
)

var roleWeb = targets{{Labels: []fleet.LabelFilter{{Key: "role", Values: []string{"web"}}}}}

// startWindow stores the window "w" and starts its run.
func (w *world) startWindow(tasks ...task) {
	w.put("ada", tasks...)
	w.tick(time.Hour)
}

// startRunbookWindow starts a window whose only task runs a runbook.
func (w *world) startRunbookWindow(t task, lines ...string) {
	w.define("ada", fleet.RunbookType, "child", book(lines...))
	t.Name, t.Runbook, t.FollowDocuments = "t1", "child", true
	window := hourly()
	window.Tasks = []task{t}
	w.define("ada", fleet.WindowType, "w", string(w.json(window)))
	w.signal("ada", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.WindowType, Name: "w"})
	w.tick(0)
}

func (w *world) succeedWith(reason, hosts string) {
	w.reason = reason
	w.report(fleet.Success, hosts)
	w.reason = ""
}

// rejoin removes a host, and adds another one with its name.
func (w *world) rejoin(name string) {
	w.removeHost(name, "")
	w.write(func(txn *state.Txn) { txn.PutNode(&fleet.Node{ID: nodeID("d"), Name: name, Key: key("d").Public()}) })
}

// A shortfallCase is a run that SSM calls a success. reason is empty if it really is one.
type shortfallCase struct {
	play   func(*world)
	hosts  fleet.HostCounts
	reason string
}

// checkShortfalls plays each case, and compares the result of its run.
func checkShortfalls(t *testing.T, cases map[string]shortfallCase) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			c.play(w)

			want := fleet.ExecutionIncomplete
			if c.reason == "" {
				want = fleet.ExecutionSuccess
			}
			e := w.execution()
			if e.Status != want || !e.Passed() || e.Hosts.Counts != c.hosts || (c.reason != "" && e.Reason != c.reason) {
				t.Errorf("got  %s %+v %q\nwant %s %+v %q, which passes", e.Status, e.Hosts.Counts, e.Reason, want, c.hosts, c.reason)
			}
		})
	}
}

// A window is a success only if every host did every task. Hosts a and b have role=web.
func TestWindowCountsHostsAndSteps(t *testing.T) {
	checkShortfalls(t, map[string]shortfallCase{
		"its runbook tolerates an error": {func(w *world) {
			w.startRunbookWindow(task{}, toleratesOne)
			w.report(fleet.Failed, "a")
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Failed: 1}, "task t1: runbook child: step s: a failed"},

		"its runbook continues although every host failed": {func(w *world) {
			w.startRunbookWindow(task{}, continues)
			w.report(fleet.Failed, "ab")
		}, fleet.HostCounts{Failed: 2}, "task t1: runbook child: step s: 2 hosts failed"},

		"a host's own run of the runbook tolerates its failure": {func(w *world) {
			w.startRunbookWindow(task{TargetParameter: "Host", Targets: roleWeb, MaxConcurrency: "1", MaxErrors: "0"},
				"parameters: {Host: {type: String}}", shell("s", "{{ Host }}", "true", "onFailure: Continue"))
			w.report(fleet.Failed, "a")
			w.succeed() // the tolerated failure does not count against the task's MaxErrors
		}, fleet.HostCounts{Succeeded: 1, Failed: 1}, "task t1: runbook child: step s: a failed"},

		"its only step is skipped": {func(w *world) {
			w.startWindow(task{Targets: targets{named("a")}})
			w.succeedWith(skippedOnlyStep, "a")
		}, fleet.HostCounts{NotStarted: 1}, "task t1: every step was skipped on 1 host"},

		"one host skips all steps": {func(w *world) {
			w.startWindow(task{Targets: roleWeb})
			w.succeedWith(skippedEveryStep, "a")
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, NotStarted: 1}, "task t1: every step was skipped on 1 host"},

		"a step cannot run on a host's system": {func(w *world) {
			w.startWindow(task{Targets: roleWeb})
			w.succeedWith(skippedUnsupported, "a")
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Partial: 1}, "a step is not supported on 1 host"},

		"a named host joins again": {func(w *world) {
			w.put("ada", task{Targets: targets{named("a", "b")}})
			w.rejoin("a")
			w.tick(time.Hour)
			w.report(fleet.Success, "b")
		}, fleet.HostCounts{Succeeded: 1, NotStarted: 1}, "1 host joined again after the window was stored"},

		"a host loses its label between tasks": {func(w *world) {
			w.startWindow(task{Targets: roleWeb}, task{Targets: roleWeb, Priority: 2})
			w.host("a", "role", "db")
			w.succeed()
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Partial: 1}, "1 host left the targets between two tasks"},

		"a host leaves between tasks": {func(w *world) {
			w.startWindow(task{Targets: roleWeb}, task{Targets: roleWeb, Priority: 2})
			w.report(fleet.Success, "a")
			w.removeHost("a", "")
			w.succeed()
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Partial: 1}, "1 host left the targets between two tasks"},

		// Healthy fleets have the remaining cases.
		"a document has a step for each system": {play: func(w *world) {
			w.startWindow(task{Targets: roleWeb})
			w.succeedWith(skippedOtherSystem, "ab")
		}, hosts: fleet.HostCounts{Succeeded: 2}},

		"a window has a task for each system": {play: func(w *world) {
			w.startWindow(task{Targets: roleWeb}, task{Targets: roleWeb, Priority: 2})
			w.succeedWith(skippedOnlyStep, "a")
			w.report(fleet.Success, "b")
			w.succeedWith(skippedOnlyStep, "b")
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 2}},

		"a named host was retired": {play: func(w *world) {
			w.put("ada", task{Targets: targets{named("a", "b")}})
			w.removeHost("a", "")
			w.tick(time.Hour)
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 1}},

		"another target selects the host that joined again": {play: func(w *world) {
			w.put("ada", task{Targets: targets{named("a"), {All: true}}})
			w.rejoin("a")
			w.tick(time.Hour)
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 4}},

		"its tasks have different hosts": {play: func(w *world) {
			w.startWindow(task{Targets: roleWeb}, task{Targets: targets{named("c")}, Priority: 2})
			w.succeed()
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 3}},
	})
}

// A runbook is a success only if its steps succeeded, on all of their hosts.
func TestRunbookCountsHostsAndSteps(t *testing.T) {
	const waitsForReady = "{name: poll, action: 'aws:loop', inputs: {MaxIterations: 2, " +
		"LoopCondition: {Not: {Variable: '{{ ask.Output }}', StringEquals: ready}}, Steps: ["

	checkShortfalls(t, map[string]shortfallCase{
		"it tolerates an error": {func(w *world) {
			w.runbook("ada", toleratesOne)
			w.report(fleet.Failed, "a")
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Failed: 1}, "step s: a failed"},

		"it tolerates an unreachable host": {func(w *world) {
			w.runbook("ada", toleratesOne)
			w.report(fleet.Success, "b")
			w.expire(time.Hour)
		}, fleet.HostCounts{Succeeded: 1, Offline: 1}, "step s: a could not be reached"},

		"it continues after a step that found no hosts": {func(w *world) {
			w.host("a", "role", "db")
			w.host("b", "role", "db")
			w.runbook("ada", continues, shell("next", "c", "true"))
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1}, "step s: no hosts match role=web"},

		"it undoes a step that is not critical": {func(w *world) {
			w.runbook("ada", shell("deploy", "a", "true", "onFailure: 'step:undo'", "isCritical: false", "isEnd: true"), shell("undo", "a", "true"))
			w.report(fleet.Failed, "a")
			w.succeed()
		}, fleet.HostCounts{Failed: 1}, "step deploy: a failed"},

		"its child continues after a step without hosts": {func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book("{name: hold, action: 'aws:pause', timeoutSeconds: 5, onFailure: Continue, inputs: {}}"))
			w.runbook("ada", callChild)
			w.tick(time.Minute)
		}, fleet.HostCounts{}, "step call: runbook child: step hold: it timed out after 5s"},

		"its loop gives up waiting": {func(w *world) {
			w.runbook("ada", waitsForReady+shell("ask", "a", "true")+"]}}")
			w.output = "starting"
			w.succeed()
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1}, "step poll: it stopped at MaxIterations 2, although its condition still holds"},

		"its host skips every step": {func(w *world) {
			w.runbook("ada", shell("s", "a", "true"))
			w.succeedWith(skippedEveryStep, "a")
		}, fleet.HostCounts{NotStarted: 1}, "every step was skipped on 1 host"},

		"a host loses its label between steps": {func(w *world) {
			w.runbook("ada", firstOnWeb, secondOnWeb)
			w.host("a", "role", "db")
			w.succeed()
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Partial: 1}, "1 host left the targets between two steps"},

		"a host leaves between steps": {func(w *world) {
			w.runbook("ada", firstOnWeb, secondOnWeb)
			w.report(fleet.Success, "a")
			w.removeHost("a", "")
			w.succeed()
			w.succeed()
		}, fleet.HostCounts{Succeeded: 1, Partial: 1}, "1 host left the targets between two steps"},

		// Healthy fleets have the remaining cases.
		"it relabels a host itself": {play: func(w *world) {
			const retire = "{name: retire, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: RemoveTagsFromResource, " +
				"ResourceType: ManagedInstance, ResourceId: a, TagKeys: [role]}}"
			w.runbook("ada", firstOnWeb, retire, secondOnWeb)
			w.succeed()
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 2}},

		"its loop goes through labels": {play: func(w *world) {
			const onEach = "Targets: [{Key: 'tag:role', Values: ['{{ each.CurrentIteratorValue }}']}]"
			w.runbook("ada", "{name: each, action: 'aws:loop', inputs: {Iterators: [web, db], Steps: ["+
				"{name: s, action: 'aws:runCommand', inputs: {"+shellTrue+", "+onEach+"}}]}}")
			w.succeed()
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 3}},

		"a second attempt succeeds": {play: func(w *world) {
			w.runbook("ada", shell("s", "a", "true", "maxAttempts: 2"))
			w.report(fleet.Failed, "a")
			w.tick(time.Second)
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 1}},

		"its loop ends in its last iteration": {play: func(w *world) {
			w.runbook("ada", waitsForReady+shell("ask", "a", "true")+"]}}")
			w.succeed()
			w.output = "ready"
			w.succeed()
		}, hosts: fleet.HostCounts{Succeeded: 1}},

		"its loop has nothing to do": {play: func(w *world) {
			w.runbook("ada", "parameters: {Hosts: {type: StringList, default: []}}",
				"{name: each, action: 'aws:loop', inputs: {Iterators: '{{ Hosts }}', Steps: ["+shell("s", "a", "true")+"]}}")
		}},
	})
}

// A backup that every host skipped has not succeeded, so the task that depends on it must not start.
func TestSkippedTaskStopsTheWindow(t *testing.T) {
	w := newWorld(t)
	w.startWindow(task{Name: "backup", Targets: roleWeb, StopOnFailure: true}, task{Name: "migrate", Targets: roleWeb, Priority: 2})

	w.succeedWith(skippedEveryStep, "ab")

	w.want("Incomplete: backup[ab] Success, migrate[] Skipped", "task backup: every step was skipped on 2 hosts")
	w.wantHosts(fleet.HostCounts{NotStarted: 2})
}
