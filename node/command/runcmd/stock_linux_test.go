package runcmd

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

// echoDocument returns a carried document that prints a line, and fails if that is failOn.
func echoDocument(name, line, failOn string) string {
	const layout = `%s
{"schemaVersion": "2.2",
 "mainSteps": [{"action": "aws:runShellScript", "name": "echo", "inputs": {"runCommand": [%q]}}]}`
	script := fmt.Sprintf(`line="%s"; echo "ran $line"; [ "$line" != "%s" ]`, line, failOn)
	return fmt.Sprintf(layout, name, script)
}

// echoPatch returns a patch action that prints its operation and reboot option, and fails if they are failOn.
func echoPatch(failOn string) pluginFunc {
	return func(_ context.Context, task *Task) Outcome {
		reboot, _ := task.Step.Inputs["rebootOption"].(string) // a scan has none
		line := fmt.Sprint(task.Step.Inputs["operation"]) + reboot
		fmt.Fprintln(task.Stdout, "ran", line)
		if line == failOn {
			return Outcome{State: fleet.Failed, Code: 1}
		}
		return Outcome{State: fleet.Success}
	}
}

// SSM's guide, "About the AWS-RunPatchBaselineWithHooks SSM document", section "operational steps".
func TestPatchHooksRunInOrder(t *testing.T) {
	content, _, _ := document.Builtin("AWS-RunPatchBaselineWithHooks")
	for _, test := range []struct{ operation, reboot, failOn, want string }{
		{"Scan", "RebootIfNeeded", "", "Scan"},
		{"Install", "RebootIfNeeded", "", "Scan pre InstallNoReboot post InstallRebootIfNeeded exit"},
		{"Install", "NoReboot", "", "Scan pre InstallNoReboot post exit"},
		{"Install", "RebootIfNeeded", "pre", "Scan pre exit"},
		{"Install", "RebootIfNeeded", "InstallNoReboot", "Scan pre InstallNoReboot exit"},
	} {
		parameters := map[string][]string{
			"Operation":              {test.operation},
			"RebootOption":           {test.reboot},
			"PreInstallHookDocName":  {"pre"},
			"PostInstallHookDocName": {"post"},
			"OnExitHookDocName":      {"exit"},
			document.Documents: {
				echoDocument("pre", "pre", test.failOn),
				echoDocument("post", "post", test.failOn),
				echoDocument("exit", "exit", test.failOn),
			},
		}
		w := newWorld(time.Now().Round(0))
		h := w.newHost(t, t.TempDir(), func(c *Config) {
			c.Account = process.LookupUser
			c.Starter = process.Run
			c.Plugins = StandardPlugins()
			c.Plugins["fleet:patch"] = echoPatch(test.failOn)
		})
		h.start()
		h.deliver(t, w.delivery(w.order(1, string(content), parameters)))
		results, details := h.reports(t, 1)
		h.halt(t)

		var ran []string
		for _, step := range details[0].Steps {
			if _, line, found := strings.Cut(string(step.Stdout.Inline), "ran "); found {
				ran = append(ran, strings.TrimSpace(line))
			}
		}
		succeeded := results[0].State == fleet.Success
		if got := strings.Join(ran, " "); got != test.want || succeeded != (test.failOn == "") {
			t.Errorf("%+v: ran %q, and ended as %v: %s", test, got, results[0].State, results[0].Reason)
		}
	}
}

// In the same guide, AWS-Noop is the default of every hook.
func TestNoop(t *testing.T) {
	if state, output := sendDocument(t, "AWS-Noop", "", nil); state != fleet.Success || output != "" {
		t.Errorf("got %v, %q", state, output)
	}
}

// The parameters are those of a published adaptation of SSM's AWS-RunAnsiblePlaybook.
func TestRunAnsiblePlaybook(t *testing.T) {
	testcheck.Long(t)
	needTools(t, "ansible-playbook", "curl")
	const playbook = `[{hosts: all, gather_facts: false, tasks: [{debug: {msg: "it's {{ word }}, {{ ansible_check_mode }}"}}]}]`
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, playbook) }))
	defer server.Close()

	for _, test := range []struct {
		given in
		state fleet.InvocationState
		want  string
	}{
		{in{"playbook": playbook, "extravars": "word=inline"}, fleet.Success, "it's inline, False"},
		{in{"playbookurl": server.URL, "extravars": "word=remote", "check": "True"}, fleet.Success, "it's remote, True"},
		{in{"playbook": "[{hosts: web, tasks: []}]"}, fleet.Failed, "no play matches"},
		{in{}, fleet.Failed, "specify playbook or playbookurl"},
	} {
		state, output := sendDocument(t, "AWS-RunAnsiblePlaybook", "", test.given)
		if state != test.state || !strings.Contains(output, test.want) {
			t.Errorf("%v: got %v, %s", test.given, state, output)
		}
	}
}
