package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

// book returns a runbook. A line that starts with a brace is a step; the others are top-level keys.
func book(lines ...string) string {
	top, steps := "schemaVersion: '0.3'\n", "mainSteps:\n"
	for _, line := range lines {
		if strings.HasPrefix(line, "{") {
			steps += "- " + line + "\n"
		} else {
			top += line + "\n"
		}
	}
	return top + steps
}

// shell returns a step that runs a script on a host. options are further keys of the step.
func shell(name, host, script string, options ...string) string {
	const step = "{name: %s, action: 'aws:runCommand', " +
		"inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [%q], Parameters: {commands: [%q]}}%s}"
	return fmt.Sprintf(step, name, host, script, strings.Join(append([]string{""}, options...), ", "))
}

// startSignal returns the request to start the newest version of a runbook.
func (w *world) startSignal(name string, in fleet.RunbookInput) entry.SignalV1 {
	version := w.view().Newest(fleet.RunbookType, name)
	return entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RunbookType, Name: name, Version: version.N, Content: string(w.json(in))}
}

// runbook stores the runbook "r" and starts it.
func (w *world) runbook(who string, lines ...string) {
	w.t.Helper()
	_, err := runbook.Parse([]byte(book(lines...)))
	testcheck.NoError(w.t, err)
	w.define("ada", fleet.RunbookType, "r", book(lines...))
	w.signal(who, w.startSignal("r", fleet.RunbookInput{}))
	w.tick(0)
}

// stopRun stops the newest execution, and ticks.
func (w *world) stopRun() {
	w.signal("ada", entry.SignalV1{Action: fleet.SignalStop, ExecutionId: w.run})
	w.tick(0)
}

func (w *world) role(name string, role fleet.AccessRole) {
	w.define("ada", fleet.RoleType, name, string(policy.Encode(&role)))
}

// onLabel returns a role that permits operations on the hosts with the label role=value.
func onLabel(value string, operations ...string) fleet.AccessRole {
	return fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: operations, Labels: map[string]string{"role": value}}}}
}

// A runbook chooses each step from the outcome of the one before: branches, loops, retries, timeouts and
// stops. A failure still decides the result after a handler has run, unless the step says Continue.
func TestOrderOfRunbookSteps(t *testing.T) {
	testcheck.Long(t)

	// loop runs a step on a and then on b, and leaves for the step undo if that does not succeed.
	loop := "{name: each, action: 'aws:loop', inputs: {Iterators: [a, b], Steps: [" +
		shell("one", "{{ each.CurrentIteratorValue }}", "echo {{ each.CurrentIteration }}", "onFailure: 'step:undo'", "onCancel: 'step:undo'") +
		"]}, isEnd: true}"

	scenarios(t, map[string]func(*world){
		"a branch on a host's output": func(w *world) {
			w.runbook("ada", shell("ask", "a", "cat state"),
				"{name: pick, action: 'aws:branch', inputs: {"+
					"Choices: [{NextStep: fix, Variable: '{{ ask.Output }}', StringEquals: bad}], Default: fine}}",
				shell("fine", "b", "true", "isEnd: true"), shell("fix", "c", `echo "{{ ask.Output }}"`))

			w.output = "bad\n"
			w.succeed()
			w.wantParameters("RUNBOOK_VALUE_1=bad")

			w.succeed()
			w.want("Success: ask[a] Success, pick[] Success, fix[c] Success")
			w.wantHosts(fleet.HostCounts{Succeeded: 2})
		},
		"a loop": func(w *world) {
			w.runbook("ada", loop, shell("undo", "c", "true"))
			w.succeed()
			w.wantParameters("echo 2")

			w.succeed()
			w.want("Success: each[] Success, one[a] Success, one[b] Success")
		},
		"a failure leaves the loop": func(w *world) {
			w.runbook("ada", loop, shell("undo", "c", "true"))
			w.report(fleet.Failed, "a")
			w.succeed()
			w.want("Failed: each[] Failed, one[a] Failed, undo[c] Success", "step one: a failed")
		},
		"a stop runs onCancel": func(w *world) {
			w.runbook("ada", loop, shell("undo", "c", "true"))
			w.stopRun()
			w.report(fleet.Cancelled, "a")
			w.want("InProgress: each[] Cancelled, one[a] Cancelled, undo[c] InProgress")

			w.succeed()
			w.want("Cancelled: each[] Cancelled, one[a] Cancelled, undo[c] Success", "stopped by ada")
		},
		"attempts": func(w *world) {
			w.runbook("ada", shell("try", "a", "true", "maxAttempts: 3"))
			w.report(fleet.Failed, "a")
			w.want("InProgress: try[a] Failed")

			w.tick(time.Second)
			w.succeed()
			w.want("Success: try[a] Failed, try[a] Success")
			w.wantHosts(fleet.HostCounts{Succeeded: 1})
		},
		"Continue is not critical": func(w *world) {
			w.runbook("ada", shell("may", "a", "true", "onFailure: Continue"), shell("must", "b", "true"))
			w.report(fleet.Failed, "a")
			w.succeed()
			w.want("Incomplete: may[a] Failed, must[b] Success", "step may: a failed")
		},
		"a timeout cancels the command": func(w *world) {
			w.runbook("ada", shell("slow", "a", "true", "timeoutSeconds: 30"))
			w.report(fleet.InProgress, "a")
			w.tick(30 * time.Second)
			w.want("InProgress: slow[a] InProgress")

			w.report(fleet.Cancelled, "a")
			w.want("TimedOut: slow[a] TimedOut", "timed out after 30s")
		},
		"a timeout does not wait for a dead host": func(w *world) {
			w.runbook("ada",
				shell("slow", "a", "true", "timeoutSeconds: 5", "maxAttempts: 2", "onFailure: 'step:undo'"),
				shell("undo", "b", "true"))
			w.report(fleet.InProgress, "a")

			w.tick(5 * time.Second)
			w.tick(cancelTime)
			w.report(fleet.Success, "b")

			// There is no second attempt, because the first may still be running.
			w.want("TimedOut: slow[a] TimedOut, undo[b] Success",
				"timed out after 5s; a did not confirm the cancellation, so the result is unknown")
			w.wantHosts(fleet.HostCounts{Succeeded: 1, Failed: 1})
		},
		"nor does a stop": func(w *world) {
			w.runbook("ada", shell("slow", "a", "true"))
			w.report(fleet.InProgress, "a")
			w.stopRun()
			w.tick(cancelTime - time.Second)
			w.want("InProgress: slow[a] InProgress")

			w.tick(time.Second)
			w.want("Cancelled: slow[a] Cancelled")
		},
		"a loop that reaches its limit says so": func(w *world) {
			w.runbook("ada", "variables: {x: {type: String, default: a}}",
				"{name: poll, action: 'aws:loop', inputs: {MaxIterations: 1, "+
					"LoopCondition: {Variable: '{{ variable:x }}', StringEquals: a}, Steps: ["+shell("one", "a", "true")+"]}}")

			w.succeed()
			if step := w.execution().Steps[0]; step.Status != fleet.ExecutionSuccess || !strings.Contains(step.Reason, "stopped at MaxIterations 1") {
				w.t.Errorf("got the step %+v, want Success with a reason that names MaxIterations", step)
			}
		},
		"MaxErrors needs one success": func(w *world) {
			w.runbook("ada", strings.Replace(shell("one", "a", "true"), "inputs: {", "inputs: {MaxErrors: '1', ", 1))
			w.report(fleet.Failed, "a")
			w.want("Failed: one[a] Failed", "only if at least one succeeds")
		},
		"a step that sent nothing has a status": func(w *world) {
			w.runbook("ada", shell("one", "nobody", "true", "onFailure: Continue"), shell("two", "b", "echo {{ one.Status }}"))
			w.wantParameters("=Failed")
		},
		"an unreachable host is no success": func(w *world) {
			w.runbook("ada", shell("one", "a", "true"))
			w.expire(24 * time.Hour)
			w.want("Failed: one[a] Failed", "a could not be reached")
		},
		"sleep, pause and wait": func(w *world) {
			w.runbook("ada", "{name: nap, action: 'aws:sleep', inputs: {Duration: PT1M}}", "{name: hold, action: 'aws:pause', inputs: {}}",
				"{name: ready, action: 'aws:waitForAwsResourceProperty', inputs: {Service: ssm, Api: GetParameter, Name: /go, "+
					"PropertySelector: $.Parameter.Value, DesiredValues: ['yes']}}")

			w.tick(59 * time.Second)
			w.want("InProgress: nap[] InProgress")
			w.tick(time.Second)
			w.want("Waiting: nap[] Success, hold[] Waiting")

			w.signal("ada", entry.SignalV1{Action: fleet.SignalResume, ExecutionId: w.run, Step: 2})
			w.tick(0)
			w.want("InProgress: nap[] Success, hold[] Success, ready[] InProgress")

			w.define("ada", "Parameter", "/go", "yes", "Type", "String")
			w.tick(0)
			w.want("Success: nap[] Success, hold[] Success, ready[] Success")
		},
		"a cycle reaches the limit": func(w *world) {
			w.runbook("ada", "variables: {x: {type: String, default: a}}",
				"{name: again, action: 'aws:branch', inputs: {"+
					"Choices: [{NextStep: set, Variable: '{{ variable:x }}', StringEquals: a}]}, isEnd: true}",
				"{name: set, action: 'aws:updateVariable', inputs: {Name: 'variable:x', Value: a}, nextStep: again}")

			if e := w.execution(); e.Status != fleet.ExecutionFailed || len(e.Steps) != runbook.MaxStepRuns {
				w.t.Errorf("got %s after %d steps (%s), want Failed after %d", e.Status, len(e.Steps), e.Reason, runbook.MaxStepRuns)
			}
		},
		"removed during the run": func(w *world) {
			w.runbook("ada", shell("one", "a", "true"), shell("two", "b", "true"))
			w.define("ada", fleet.RunbookType, "r", "")
			w.succeed()
			w.want("Failed: one[a] Success", "was removed")
		},
	})
}

// Targets, a step or a window task can start a runbook as child runs. The parent limits how many run at
// once, passes a stop on to them, and reports their outcomes.
func TestChildRuns(t *testing.T) {
	child := book("parameters: {Host: {type: String}}", "outputs: [one.Output]", shell("one", "{{ Host }}", "true"))

	// spread starts one child for each of a, b and c, one at a time.
	spread := func(w *world, maxErrors string) {
		w.define("ada", fleet.RunbookType, "child", child)
		w.signal("ada", w.startSignal("child", fleet.RunbookInput{
			TargetParameterName: "Host", Targets: []fleet.RunbookTarget{{Key: "tag-key", Values: []string{"role"}}},
			MaxConcurrency: "1", MaxErrors: maxErrors,
		}))
		w.tick(0)
	}

	// startWindow does the same for a and b, from the window "w".
	startWindow := func(w *world) {
		window := hourly()
		window.Tasks = []task{{
			Name: "t", Runbook: "child", TargetParameter: "Host", Targets: targets{named("a", "b")},
			MaxConcurrency: "1", FollowDocuments: true,
		}}
		w.define("ada", fleet.WindowType, "w", string(w.json(window)))
		w.tick(time.Hour)
		w.tick(0)
	}

	wantRuns := func(w *world, status fleet.ExecutionStatus, want fleet.HostCounts) {
		w.t.Helper()
		e := w.execution()
		if got, _ := CountChildren(w.view(), &e.Execution, 0); got != want || e.Status != status {
			w.t.Errorf("got %s with the runs %+v (%s), want %s with %+v", e.Status, got, e.Reason, status, want)
		}
	}

	scenarios(t, map[string]func(*world){
		"one at a time": func(w *world) {
			spread(w, "")
			w.report(fleet.Success, "a")
			wantRuns(w, fleet.ExecutionInProgress, fleet.HostCounts{Succeeded: 1, Running: 1, NotStarted: 1})

			w.report(fleet.Failed, "b")
			wantRuns(w, fleet.ExecutionFailed, fleet.HostCounts{Succeeded: 1, Failed: 1, NotStarted: 1})
		},
		"MaxErrors does not hide a failure": func(w *world) {
			spread(w, "1")
			w.report(fleet.Failed, "a")
			w.succeed()
			w.succeed()

			wantRuns(w, fleet.ExecutionFailed, fleet.HostCounts{Succeeded: 2, Failed: 1})
			w.wantHosts(fleet.HostCounts{Succeeded: 2, Failed: 1})
		},
		"a stop reaches them": func(w *world) {
			spread(w, "")
			w.stopRun()
			w.report(fleet.Cancelled, "a")
			wantRuns(w, fleet.ExecutionCancelled, fleet.HostCounts{Failed: 1, NotStarted: 2})
		},
		"a host's output stays data in the parent": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", child)
			w.define("ada", fleet.RunbookType, "target", child)
			call := "{name: %s, action: 'aws:executeAutomation', inputs: {DocumentName: %s, RuntimeParameters: {Host: %q}}}"
			w.runbook("ada", fmt.Sprintf(call, "ask", "child", "a"), fmt.Sprintf(call, "use", "target", "{{ ask.Output }}"))

			// The first child prints the ID of c, which must not become the target of the second.
			w.output = string(nodeID("c"))
			w.succeed()

			w.want("Failed: ask[] Success, use[] Failed", "host")
			if n := len(w.view().AllCommands()); n != 1 {
				w.t.Errorf("got %d commands, want only that of the first child", n)
			}
		},
		"recursion": func(w *world) {
			w.runbook("ada", "{name: again, action: 'aws:executeAutomation', inputs: {DocumentName: r}}")
			w.want("Failed: again[] Failed", "at most 5 levels")
		},
		"from a window": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", child)
			window := hourly()
			window.Tasks = []task{{Name: "t", Runbook: "child", TargetParameter: "Host", Targets: targets{named("a", "b")},
				Pinned: map[string]fleet.DocumentPin{"child": {Version: 1, SHA256: fleet.Sum([]byte(child)).String()}}}}
			w.define("ada", fleet.WindowType, "w", string(w.json(window)))

			// The task has pinned version 1, so this version does not run.
			w.define("ada", fleet.RunbookType, "child", book(shell("other", "c", "true")))
			w.tick(time.Hour)
			w.tick(0)
			w.succeed()

			w.want("Success: t[] Success")
			w.wantHosts(fleet.HostCounts{Succeeded: 2})
		},
		"they finish when their window is stopped and removed": func(w *world) {
			w.define("ada", fleet.RunbookType, "child",
				book("parameters: {Host: {type: String}}", shell("drain", "{{ Host }}", "true"), shell("enable", "{{ Host }}", "true")))
			startWindow(w)

			w.stopRun()
			w.define("ada", fleet.WindowType, "w", "")
			w.succeed()
			w.succeed()

			wantRuns(w, fleet.ExecutionCancelled, fleet.HostCounts{Succeeded: 1, NotStarted: 1})
		},
		"an unreachable target is offline, not failed": func(w *world) {
			spread(w, "")
			w.expire(24 * time.Hour)
			w.wantHosts(fleet.HostCounts{Offline: 1})
		},
		"a stopped window names the hosts that it left": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", child)
			startWindow(w)

			w.stopRun()
			w.succeed()
			w.wantHosts(fleet.HostCounts{Succeeded: 1, NotStarted: 1})
		},
	})
}

// Each step needs the permissions of the operator who started the run, or of the runbook's owner if it has
// one. An owner's permissions cover only the documents as they were when the runbook was stored.
func TestPermissionsOfRuns(t *testing.T) {
	const doc = `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["%s"]}}]}`
	useDoc := "{name: one, action: 'aws:runCommand', inputs: {DocumentName: tidy, InstanceIds: [a]}}"

	// delegate stores a runbook that the service account bot owns. The operator help may only start it.
	delegate := func(w *world) {
		w.role("web", onLabel("web", policy.SendCommand))
		w.role("starter", fleet.AccessRole{Rules: []fleet.AccessRule{{Operations: []string{policy.SignalExecution}, Prefixes: []string{"r"}}}})
		w.operator("bot", "web")
		w.operator("help", "starter")
		w.define("ada", "Document", "tidy", fmt.Sprintf(doc, "true"))
		w.define("ada", fleet.RunbookType, "r", book(useDoc), fleet.OwnerAttribute, "bot")
	}

	scenarios(t, map[string]func(*world){
		"the starter's": func(w *world) {
			w.role("web", onLabel("web", policy.SendCommand))
			w.operator("bob", "web")
			w.runbook("bob", shell("one", "a", "true"), shell("two", "c", "true"))
			w.succeed()
			w.want("Failed: one[a] Success, two[] Failed", `host "c" does not exist, or is outside the roles of bob`)
		},
		"revoked during the run": func(w *world) {
			w.operator("bob", policy.Admin)
			w.runbook("bob", shell("one", "a", "true"), shell("two", "c", "true"))
			w.dismiss("bob")
			w.succeed()
			w.want("Failed: one[a] Success", "was revoked")
		},
		"the owner's": func(w *world) {
			delegate(w)
			w.signal("help", w.startSignal("r", fleet.RunbookInput{}))
			w.tick(0)
			if by := w.command().Operator; by != "bot" {
				w.t.Errorf("the command's operator is %s, want the owner bot", by)
			}
		},
		"an edited document does not get the owner's": func(w *world) {
			delegate(w)
			w.define("ada", "Document", "tidy", fmt.Sprintf(doc, "evil"))
			w.signal("help", w.startSignal("r", fleet.RunbookInput{}))
			w.tick(0)
			w.want("Failed: one[] Failed", "document tidy changed after runbook r was stored")
		},
	})
}

// A run trusts only results that the host signed, and never runs a host's output as code.
func TestForgedResultsAndHostOutput(t *testing.T) {
	scenarios(t, map[string]func(*world){
		"a success that another key signed": func(w *world) {
			w.runbook("ada", shell("one", "a", "true", "onFailure: Continue", "maxAttempts: 2"), shell("two", "b", "true"))
			w.must(w.result(w.command(), "a", "quorum", fleet.Success))
			w.tick(time.Minute)
			w.want("Failed: one[a] Failed", "a voter may be compromised")
		},
		"an unsigned failure has no exit code": func(w *world) {
			w.runbook("ada", shell("one", "a", "true", "onFailure: Continue"), shell("two", "b", "echo {{ one.ResponseCode }}"))
			w.must(w.result(w.command(), "a", "", fleet.Failed))
			w.tick(0)
			w.want("Failed: one[a] Failed, two[] Failed", "has no value")
		},
		"output as a command, by way of a variable": func(w *world) {
			w.runbook("ada", "variables: {x: {type: String, default: a}}", shell("one", "a", "true"),
				"{name: keep, action: 'aws:updateVariable', inputs: {Name: 'variable:x', Value: '{{ one.Output }}'}}",
				shell("two", "b", "{{ variable:x }}"))

			w.output = "reboot"
			w.succeed()
			w.want("Failed: one[a] Success, keep[] Success, two[] Failed", "comes from a host")
		},
		"output as the script of a document": func(w *world) {
			w.define("ada", "Document", "runs", `{"schemaVersion":"2.2","parameters":{"x":{"type":"String"}},
				"mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["{{ x }}"]}}]}`)
			w.runbook("ada", shell("one", "a", "true"),
				"{name: two, action: 'aws:runCommand', inputs: {DocumentName: runs, InstanceIds: [b], Parameters: {x: '{{ one.Output }}'}}}")

			w.output = "reboot"
			w.succeed()
			w.want("Failed: one[a] Success, two[] Failed", "comes from a host")
		},
	})
}

// A host's output must not become code, even as the argument of a shell function.
func TestOutputIsTrackedThroughFunctions(t *testing.T) {
	const stored = "{name: two, action: 'aws:runCommand', inputs: {DocumentName: runs, InstanceIds: [b], Parameters: {x: '{{ one.Output }}'}}}"
	inline := shell("two", "b", `f() { $1; }; f "{{ one.Output }}"`)

	for name, step := range map[string]string{"inline": inline, "stored": stored} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.define("ada", "Document", "runs", `{"schemaVersion":"2.2","parameters":{"x":{"type":"String"}},
				"mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["f() { $1; }; f {{ x }}"]}}]}`)
			w.runbook("ada", shell("one", "a", "true"), step)

			w.output = "reboot"
			w.succeed()

			w.want("Failed: one[a] Success, two[] Failed", "$1 comes from a host")
		})
	}
}

// A step can add a label for the duration of its run. The label is removed however the run ends, unless
// another run still needs it or the host had it before.
func TestTemporaryLabels(t *testing.T) {
	label := func(temporary bool) string {
		return fmt.Sprintf("{name: grant, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, "+
			"ResourceType: ManagedInstance, ResourceId: a, Tags: [{Key: job, Value: backup}], Temporary: %t}}", temporary)
	}
	has := func(w *world, want string) {
		w.t.Helper()
		if got := w.view().Node(nodeID("a")).Labels["job"]; got != want {
			w.t.Errorf("job=%q, want %q; %s", got, want, w.execution().Reason)
		}
	}

	scenarios(t, map[string]func(*world){
		"until the last run ends": func(w *world) {
			w.runbook("ada", label(true), shell("job", "a", "true"))
			w.runbook("ada", label(true), shell("job", "b", "true"))

			w.report(fleet.Failed, "a")
			has(w, "backup")

			w.succeed()
			has(w, "")
		},
		"also if the starter is revoked": func(w *world) {
			w.operator("bob", policy.Admin)
			w.runbook("bob", label(true), "{name: hold, action: 'aws:pause', inputs: {}}")
			has(w, "backup")

			w.dismiss("bob")
			w.tick(0)
			has(w, "")
		},
		"one that the host had stays": func(w *world) {
			w.runbook("ada", label(false))
			w.runbook("ada", label(true))
			has(w, "backup")
		},
		"only with the permission": func(w *world) {
			w.role("web", onLabel("web", policy.SendCommand))
			w.operator("bob", "web")
			w.runbook("bob", label(false))
			w.want("Failed: grant[] Failed", "may not AddTagsToResource")
			has(w, "")
		},
	})
}

// Voters of different releases must derive the same bytes, and the same subject.
func TestGoldenRun(t *testing.T) {
	w := newWorld(t)
	w.setLevel(entry.MinLevel)
	w.operator("eve")
	w.runbook("ada", shell("ask", "a", "cat state"), approve("eve"), shell("use", "b", `echo "{{ ask.Output }}"`),
		"{name: mark, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, "+
			"ResourceType: ManagedInstance, ResourceId: b, Tags: [{Key: k, Value: v}]}}")

	w.output = "<a b>\n"
	w.succeed()
	got := fmt.Appendf(nil, "subject %s\n", w.approval().Subject)
	testcheck.NoError(t, w.answer("eve", fleet.SignalApprove))
	w.succeed()
	w.want("Success: ask[a] Success, ok[] Success, use[b] Success, mark[] Success")

	for _, e := range w.entries {
		got = fmt.Appendf(got, "record %x\n", e.Record)
		if e.Command != nil {
			got = fmt.Appendf(got, "request %s\n", e.Command.Request)
		}
		if e.Effect != nil {
			got = fmt.Appendf(got, "effect %x %s\n", e.Effect.Attestation.Statement, e.Effect.Request)
		}
	}
	testcheck.Golden(t, "run.golden", got)
}

// Two events arrive while the runbook is running. If they queue, the first starts a run when that one
// ends, and the second keeps waiting. Otherwise that run covers both.
func TestEventDuringARun(t *testing.T) {
	for _, queues := range []bool{false, true} {
		w := newWorld(t)
		w.runbook("ada", "triggers: [{on: parameter}]", shell("push", "a", "true"))
		event := func(id string) Input {
			w.wait(time.Second)
			trigger := &Triggered{Runbook: "r", Event: id, Number: 1, Stamp: w.stamp(), Queues: queues}
			return Input{Trigger: trigger, Time: w.now.UnixNano(), Stamp: w.stamp()}
		}
		first, second := event("first"), event("second")

		due, queued, coveredBy := TriggerDue(w.view(), first)
		if due != queues || queued != queues {
			t.Errorf("queues %t: got due %t and queued %t, want %[1]t for both", queues, due, queued)
		}
		if (coveredBy == "") != queues {
			t.Errorf("queues %t: the event is covered by the run %q, want a run only if events do not queue", queues, coveredBy)
		}

		w.wait(time.Second)
		w.succeed()

		if started := w.step(first); started != queues {
			t.Errorf("queues %t: the first event started a run: %t, want %[1]t", queues, started)
		}
		if w.step(second) {
			t.Errorf("queues %t: the second event started a run, want none", queues)
		}
	}
}

func TestStepTimesOutWithItsHost(t *testing.T) {
	w := newWorld(t)
	w.runbook("ada", shell("slow", "a", "true"))

	w.report(fleet.ExecutionTimedOut, "a")

	w.want("TimedOut: slow[a] TimedOut")
}

func TestRunbookReadsPlatformType(t *testing.T) {
	read := func(host string) string {
		return "{name: os, action: 'aws:assertAwsResourceProperty', inputs: {Service: ssm, Api: DescribeInstanceInformation, " +
			"Filters: [{Key: InstanceIds, Values: [" + host + "]}], " +
			"PropertySelector: '$.InstanceInformationList[0].PlatformType', DesiredValues: [Linux]}}"
	}
	w := newWorld(t)

	w.runbook("ada", read("a"))
	w.want("Success: os[] Success")
	w.runbook("ada", read("b")) // it has no inventory
	w.want("Failed: os[] Failed")
}

// Voters of the previous release add the marker, so these must too.
func TestImpliedCheckIsMarked(t *testing.T) {
	w := newWorld(t)
	w.define("ada", "Document", "look",
		"schemaVersion: '2.2'\nparameters: {Check: {type: String}}\nmainSteps: [{action: 'fleet:file', name: a, inputs: {path: /f}}]")

	w.runbook("ada", "{name: one, action: 'aws:runCommand', inputs: {DocumentName: look, InstanceIds: [a], Parameters: {Check: 'True'}}}")
	w.wantParameters("FleetCheckNeedsUpgrade")
}
