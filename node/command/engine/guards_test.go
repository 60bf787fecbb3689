package engine

import (
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// moveDefault moves the default label of a definition. Version 0 means none.
func (w *world) moveDefault(typ, name string, from, to uint32) {
	w.t.Helper()
	item := entry.DefineItemV1{
		Name: name, Expect: w.view().Definition(typ, name).Newest().N,
		Labels: []entry.LabelMoveV1{{Label: fleet.DefaultLabel, From: from, To: to}},
	}
	e := &entry.Define{Type: typ}
	e.Authority = w.signed("ada", e.Operation(), entry.DefineV1{Items: []entry.DefineItemV1{item}})
	w.must(e)
}

func documentRunning(script string) string {
	return `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["` + script + `"]}}]}`
}

// The approvers do not see a definition whose name is in a variable, so only its history shows a change.
func TestReferencesThatChangeByRemoval(t *testing.T) {
	const (
		failed  = "Failed: ok[] Success, nap[] Success, deploy[] Failed"
		running = "InProgress: ok[] Success, nap[] Success, deploy[a] InProgress"
	)

	approved := func(w *world, step string) {
		w.operator("eve", policy.Admin)
		w.operator("fay", policy.Admin)
		w.runbook("ada", "variables: {Name: {type: String, default: deploy}}",
			approve("eve, fay"), "{name: nap, action: 'aws:sleep', inputs: {Duration: PT1M}}", step)
		w.approve("eve", "fay")
	}

	// unpin removes the default label from a version after the approval, so that the newest version applies.
	unpin := func(w *world, pinned uint32) {
		w.define("ada", "Document", "deploy", documentRunning("true"))
		w.define("ada", "Document", "deploy", documentRunning("false"))
		w.moveDefault("Document", "deploy", 0, pinned)
		approved(w, "{name: deploy, action: 'aws:runCommand', inputs: {DocumentName: '{{ variable:Name }}', InstanceIds: [a]}}")
		w.moveDefault("Document", "deploy", pinned, 0)
		w.tick(time.Minute)
	}

	scenarios(t, map[string]func(*world){
		"default label of an older version": func(w *world) {
			unpin(w, 1)
			w.want(failed, "document deploy changed after the approval")
		},
		"default label of the newest version": func(w *world) {
			unpin(w, 2)
			w.want(running)
		},
		"other spelling of a parameter": func(w *world) {
			w.define("ada", "Parameter", "word", "true")
			w.define("ada", "Parameter", "/word", "false")
			approved(w, shell("deploy", "a", "echo {{ssm:word}}"))

			w.define("ada", "Parameter", "word", "")
			w.tick(time.Minute)
			w.want(failed, "changed after the approval")
		},
	})
}

// Approvers are told if the document or its hosts have changed since the run asked for their approval.
// What the run itself did before it asked is no such change.
func TestChangeSinceApprovalWasAsked(t *testing.T) {
	deploy := "{name: deploy, action: 'aws:runCommand', inputs: {DocumentName: deploy, Targets: [{Key: 'tag:role', Values: [web]}]}}"
	earlierSteps := map[string][]string{
		"first step":         nil,
		"after a label step": {labelStep("AddTagsToResource", "c", "Tags: [{Key: role, Value: web}]")},
	}

	all := map[string]func(*world){}
	for name, change := range map[string]func(*world){
		"document": func(w *world) { w.define("ada", "Document", "deploy", documentRunning("false")) },
		"hosts":    func(w *world) { w.host("b", "role", "db") },
	} {
		for before, steps := range earlierSteps {
			all[name+", "+before] = func(w *world) {
				w.operator("eve", policy.Admin)
				w.operator("fay", policy.Admin)
				w.define("ada", "Document", "deploy", documentRunning("true"))
				w.runbook("ada", append(slices.Clip(steps), approve("eve, fay"), deploy)...)

				w.tick(time.Minute)
				if a := w.approval(); !a.Waiting || a.Changed {
					w.t.Errorf("before the change: got %+v, want it waiting and unchanged", a)
				}

				change(w)
				w.tick(time.Minute)
				if a := w.approval(); !a.Changed {
					w.t.Errorf("after the change: got %+v, want it marked as changed", a)
				}
			}
		}
	}

	all["child run"] = func(w *world) {
		w.operator("eve", policy.Admin)
		w.define("ada", fleet.RunbookType, "child",
			book("parameters: {Word: {type: String}}", approve("eve"), shell("say", "a", "echo {{ Word }}")))
		w.runbook("ada", "{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child, RuntimeParameters: {Word: hello}}}")
		w.tick(time.Minute)

		w.run = fleet.ChildID(w.run, 0, 0)
		if a := w.approval(); !a.Waiting || a.Changed {
			w.t.Errorf("got %+v, want it waiting and unchanged", a)
		}
		if step := w.execution().Steps[0]; step.Asked == "" {
			w.t.Errorf("got the step %+v, want it to record what was asked", step)
		}
		if got := w.view().ExecutionPerson(w.run); got != "ada" {
			w.t.Errorf("the child runs for %q, want ada, who started its parent", got)
		}
	}
	scenarios(t, all)
}

func labelStep(api, host, labels string) string {
	return "{name: label, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: " + api +
		", ResourceType: ManagedInstance, ResourceId: " + host + ", " + labels + "}}"
}

// Each step changes a label so that the sessions on a would no longer be recorded. The permission to
// edit labels is not enough for that.
func TestLabelStepsKeepHostsRecorded(t *testing.T) {
	all := map[string]func(*world){}
	for name, step := range map[string]string{
		"remove":    labelStep("RemoveTagsFromResource", "a", "TagKeys: [role]"),
		"overwrite": labelStep("AddTagsToResource", "a", "Tags: [{Key: role, Value: db}]"),
		"temporary": labelStep("AddTagsToResource", "a", "Tags: [{Key: quiet, Value: x}], Temporary: true"),
	} {
		begin := func(w *world, who string) {
			w.role("labeler", fleet.AccessRole{Rules: []fleet.AccessRule{
				{Operations: []string{policy.AddTags, policy.RemoveTags, policy.DefineRunbook, policy.SignalExecution}},
			}})
			w.operator("bob", "labeler")
			w.define("ada", fleet.RecordingPolicyType, "web", `{"Labels":[{"Key":"role","Values":["web"]}],"Without":[{"Key":"quiet"}]}`)
			w.runbook(who, step)
		}

		all[name+", without the permission"] = func(w *world) {
			begin(w, "bob")
			w.want("Failed: label[] Failed", "take a out of recording policy web")
		}
		all[name+", with the permission"] = func(w *world) {
			begin(w, "ada")
			w.want("Success: label[] Success")
		}
	}
	scenarios(t, all)
}

// The grant /db lets hosts with job=backup read secrets. A runbook may set that label only if its
// owner could set it directly, or a role holder could fetch another team's secrets to their own host.
func TestLabelStepsRespectGrants(t *testing.T) {
	labels := fleet.AccessRule{Operations: []string{policy.AddTags, policy.DefineRunbook, policy.SignalExecution}}
	secrets := fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: []string{"/db"}}

	run := func(w *world, step string, rules ...fleet.AccessRule) {
		w.role("labeler", fleet.AccessRole{Rules: rules})
		w.operator("bob", "labeler")
		w.define("ada", fleet.GrantType, "/db", `{"Readers":[{"Labels":{"job":"backup"}}]}`)
		w.runbook("bob", step)
	}

	// The warnings of "fleet coverage" come from the outlook.
	outlookProblem := func(w *world, step string) error {
		w.define("bob", fleet.RunbookType, "own", book(step))
		d := w.view().Definition(fleet.RunbookType, "own")
		_, _, problem := Outlook(w.view(), d, d.Newest(), Input{Stamp: w.stamp()})
		return problem
	}

	all := map[string]func(*world){}
	for name, step := range map[string]string{
		"permanent": labelStep("AddTagsToResource", "a", "Tags: [{Key: job, Value: backup}]"),
		"temporary": labelStep("AddTagsToResource", "a", "Tags: [{Key: job, Value: backup}], Temporary: true"),
		"createTags": "{name: label, action: 'aws:createTags', inputs: {ResourceType: ManagedInstance, ResourceIds: [a], " +
			"Tags: [{Key: job, Value: backup}]}}",
	} {
		all[name+", without the secrets"] = func(w *world) {
			run(w, step, labels)
			w.want("Failed: label[] Failed", "hosts with the label job=backup may read parameters outside your roles, but operator bob may not")
			testcheck.Error(w.t, outlookProblem(w, step), fleet.Denied, "job=backup")
		}
		all[name+", with the secrets"] = func(w *world) {
			run(w, step, labels, secrets)
			w.want("Success: label[] Success")
			testcheck.NoError(w.t, outlookProblem(w, step))
		}
	}
	all["another value"] = func(w *world) {
		run(w, labelStep("AddTagsToResource", "a", "Tags: [{Key: job, Value: other}]"), labels)
		w.want("Success: label[] Success")
	}
	scenarios(t, all)
}
