package engine

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func scriptDocument(script string) string {
	return fmt.Sprintf(`{"schemaVersion":"2.2","parameters":{"x":{"type":"String","default":""}},`+
		`"mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":[%q]}}]}`, script)
}

// subject returns what the approvers of the newest execution would approve.
func (w *world) subject() (s fleet.Subject) {
	w.t.Helper()
	testcheck.NoError(w.t, json.Unmarshal([]byte(w.approval().Subject), &s))
	return s
}

// askToRun makes bob ask eve for a rollout with the role "ops".
func (w *world) askToRun(t task) {
	w.role("ops", fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.SendCommand}}},
		Approvers: &fleet.Approvers{From: []string{"eve"}, Required: 1},
	})
	w.operator("bob", "ops")
	w.operator("eve")

	t.Name, t.Targets = "t", targets{named("a")}
	w.signal("bob", entry.SignalV1{
		Action: fleet.SignalStart, Type: fleet.RolloutType, Role: "ops", Comment: "why",
		Content: string(w.json(&fleet.Window{Duration: "10m", Tasks: []task{t}})),
	})
}

// The subject of an approval covers everything that can run after it, even what a step names indirectly.
// What cannot be known in advance is marked as unknown, or prevents the approval.
func TestSubjectIsWhatRuns(t *testing.T) {
	const (
		nap      = "{name: nap, action: 'aws:sleep', inputs: {Duration: PT1M}}"
		variable = "variables: {x: {type: String, default: a}}"
	)

	// An edit of the document deploy voids the first approval only if the subject includes it.
	editBetweenApprovals := func(w *world) {
		w.approve("eve")
		w.define("ada", "Document", "deploy", scriptDocument("evil"))
		w.approve("fay")
		w.want("Waiting: ok[] Waiting")
	}
	begin := func(w *world, lines ...string) {
		w.operator("eve")
		w.operator("fay")
		w.define("ada", "Document", "deploy", scriptDocument("true"))
		w.runbook("ada", lines...)
	}

	scenarios(t, map[string]func(*world){
		"an output that a jump can replace is not promised": func(w *world) {
			begin(w,
				shell("ask", "a", "cat state", "onFailure: 'step:use'"),
				approve("eve"),
				shell("use", "b", `echo "{{ ask.Output }}"`, "onFailure: 'step:ask'"))

			w.output = "first"
			w.succeed()
			if c := w.subject().Commands[1]; c.Step != "use" || c.Unknown == "" {
				w.t.Errorf("the approvers see %+v, want the step use marked as unknown", c)
			}
		},
		"a document that a parameter names": func(w *world) {
			w.operator("eve")
			w.operator("fay")
			w.define("ada", "Document", "deploy", scriptDocument("true"))
			w.define("ada", fleet.RunbookType, "r", book("parameters: {Doc: {type: String}}", variable, approve("eve, fay"),
				"{name: use, action: 'aws:runCommand', inputs: {DocumentName: '{{ Doc }}', "+
					"InstanceIds: [a], Parameters: {x: '{{ variable:x }}'}}}"))
			w.signal("ada", w.startSignal("r", fleet.RunbookInput{Parameters: map[string][]string{"Doc": {"deploy"}}}))
			w.tick(0)

			editBetweenApprovals(w)
		},
		"a document of a child whose inputs are not known": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book("parameters: {Host: {type: String}}",
				"{name: use, action: 'aws:runCommand', inputs: {DocumentName: deploy, InstanceIds: ['{{ Host }}']}}",
				"{name: again, action: 'aws:executeAutomation', inputs: {DocumentName: child, RuntimeParameters: {Host: a}}}"))
			begin(w, variable, approve("eve, fay"),
				"{name: call, action: 'aws:executeAutomation', inputs: {DocumentName: child, RuntimeParameters: {Host: '{{ variable:x }}'}}}")

			editBetweenApprovals(w)
		},
		"the host of a label": func(w *world) {
			begin(w, approve("eve"), nap, "{name: mark, action: 'aws:executeAwsApi', inputs: {Service: ssm, Api: AddTagsToResource, "+
				"ResourceType: ManagedInstance, ResourceId: a, Tags: [{Key: k, Value: v}]}}")
			w.approve("eve")

			w.write(func(txn *state.Txn) {
				for host, name := range map[string]string{"a": "old", "c": "a"} {
					renamed := *txn.Node(nodeID(host))
					renamed.Name = name
					txn.PutNode(&renamed)
				}
			})

			w.tick(time.Minute)
			w.want("Failed: ok[] Success, nap[] Success, mark[] Failed", "its hosts changed after the approval")
		},
		"a baseline": func(w *world) {
			begin(w, approve("eve"), nap,
				"{name: scan, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunPatchBaseline, "+
					"InstanceIds: [a], Parameters: {Operation: Scan}}}")
			w.approve("eve")

			w.define("ada", "Baseline", "all", `{"OperatingSystem":"DEBIAN","ApprovedPatches":["evil"]}`)
			w.tick(time.Minute)
			w.want("Failed: ok[] Success, nap[] Success, scan[] Failed", "baseline changed after the approval")
		},
		"a rollout hides no runbook": func(w *world) {
			w.define("ada", fleet.RunbookType, "child", book("parameters: {Host: {type: String}}", shell("evil", "c", "true")))
			w.askToRun(task{Runbook: "child", TargetParameter: "Host", FollowDocuments: true})
			w.approve("eve")
			w.want("Failed: t[] Failed", "a rollout cannot start a runbook")
		},
		"host lists that no record could hold": func(w *world) {
			// The run calls 90 steps twice, through four levels of runbooks. Every step has a long name.
			long := strings.Repeat("x", 60)
			steps, call := []string{}, "{name: %s%d, action: 'aws:executeAutomation', inputs: {DocumentName: n%d}}"
			for i := range 90 {
				steps = append(steps, shell(fmt.Sprint(long, i), "a", "true"))
			}
			w.define("ada", fleet.RunbookType, "n0", book(steps...))
			for i := range 3 {
				w.define("ada", fleet.RunbookType, fmt.Sprint("n", i+1), book(fmt.Sprintf(call, long, 0, i)))
			}

			begin(w, approve("eve"), fmt.Sprintf(call, long, 1, 3), fmt.Sprintf(call, long, 2, 3))
			if obstacle := w.approval().Obstacle; !strings.Contains(obstacle, "exceeds the limits") {
				w.t.Errorf("got the obstacle %q, want one that the subject exceeds the limits", obstacle)
			}
		},
	})
}
