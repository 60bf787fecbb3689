package runbook

import (
	"bytes"
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestCommandInputs(t *testing.T) {
	evaluateAll(t, ActionCommand, (*Step).releasedCommand, [][2]string{
		{`{"DocumentName": "d", "DocumentVersion": "{{ Number }}", "RunAs": "{{ Word }}", "MaxConcurrency": 2, "MaxErrors": "5%", "TimeoutSeconds": 90,
			"Comment": "for\n{{ h.Word }}", "Parameters": {"A": "{{ h.List }}", "B": ["{{ Map }}", 1], "C": "{{ Again }}", "D": "x {{ f.Word }}"}}`,
			`{"Task":{"Name":"","Document":"d:7","Parameters":{"A":["a","b"],"B":["{\"k\":\"<v>\"}","1"],"C":["{{ Word }}"],"D":["x web"]},` +
				`"RunAs":"web","MaxConcurrency":"2","MaxErrors":"5%","DeliverWithin":"90s"},"Comment":"for web","Data":["A","D"],"Script":null}`},
		{`{"DocumentName": "d", "DocumentVersion": "$DEFAULT"}`, `{"Task":{"Name":"","Document":"d"},"Comment":"","Data":null,"Script":null}`},
		{`{"DocumentName": "{{ f.Word }}"}`, `!DocumentName: a value from a host`},
		{`{"DocumentName": "d", "DocumentVersion": "{{ h.Number }}"}`, `!DocumentVersion: a value from a host`},
		{`{"DocumentName": "d", "RunAs": "{{ h.Nothing }}"}`, `!RunAs: a value from a host`},
		{`{"DocumentName": "d", "MaxConcurrency": "{{ h.Number }}"}`, `!MaxConcurrency: a value from a host`},
		{`{"DocumentName": "d", "TimeoutSeconds": 5}`, `!TimeoutSeconds: expected an integer from 30`},
		{`{"DocumentName": "d", "Parameters": "{{ h.Map }}"}`, `!Parameters: a value from a host`},
		{`{"DocumentName": "d", "Parameters": {"A": "{{ h.Secret }}"}}`, `!A: a value cannot refer to a secret`},
		{`{"DocumentName": "d", "Parameters": {"A": "{{ssm-secure:/{{ Word }}}}"}}`, `!cannot refer to a secret`},
		{`{"DocumentName": "d", "Parameters": {"A": "{{{ h.Rest }}"}}`, `!cannot refer to a secret`},
		{`{"DocumentName": "d", "Parameters": {"A": "{{ssm-secure:/{{ h.Word }}}}"}}`, `!cannot refer to a secret`},
	})
}

func TestScriptReferences(t *testing.T) {
	const sh, ps, own = awsShellScript, awsPowerShell, fleetShellScript
	for _, c := range []struct {
		document, parameters, want string
		static                     bool // CheckScript finds the error
	}{
		{sh, `"commands": ["ls '{{ Word }}'", "{{ List }}", "{{ Lines }}", "if x; then\n  {{ Quote }}\nfi"]`,
			`["AWS-RunShellScript",{"commands":["ls 'web'","a\nb","cd /\nls","if x; then\n  say \"$x\"\nfi"]}]`, false},
		{sh, `"commands": ["ls {{ Words }} {{ h.Word }} \"{{ h.Word }}\"", "for x in {{ h.Word }}; do :; done"]`,
			`["Fleet-RunShellScript",{"commands":["ls ${RUNBOOK_VALUE_1} \"${RUNBOOK_VALUE_2}\" \"${RUNBOOK_VALUE_2}\"","for x in ${RUNBOOK_VALUE_2}; do :; done"],` +
				`"environment":["RUNBOOK_VALUE_1=a b","RUNBOOK_VALUE_2=web"],"shell":["sh"]}]`, false},
		{sh, `"commands": ["#!/bin/bash", "cat <<EOF", "{{ Quote }}", "EOF"]`,
			`["Fleet-RunShellScript",{"commands":["#!/bin/bash","cat <<EOF","${RUNBOOK_VALUE_1}","EOF"],"environment":["RUNBOOK_VALUE_1=say \"$x\""]}]`, false},
		{ps, `"commands": ["Write-Output {{ f.Word }}", "{{ Lines }}"]`,
			`["Fleet-RunShellScript",{"commands":["Write-Output ${env:RUNBOOK_VALUE_1}","cd /\nls"],"environment":["RUNBOOK_VALUE_1=web"],"shell":["powershell"]}]`, false},
		{own, `"commands": "echo \"$A\"", "environment": ["A={{ h.Word }}", "{{ Word }}={{ f.Word }}"]`,
			`["Fleet-RunShellScript",{"commands":["echo \"$A\""],"environment":["A=web","web=web"]}]`, false},
		{sh, `"commands": [["echo {{ Quote }}"]]`, `["Fleet-RunShellScript",{"commands":["echo ${RUNBOOK_VALUE_1}"],"environment":["RUNBOOK_VALUE_1=say \"$x\""],"shell":["sh"]}]`, false},
		{sh, `"commands": ["echo '{{ Words }}'"]`, `!contains special characters, and it is in single quotes`, false},
		{sh, `"commands": ["echo \"{{ h.Secret }}\""]`, `!cannot refer to a secret`, false},
		{own, `"commands": "true", "shell": "{{ f.Word }}"`, `!shell: a value from a host`, false},
		{own, `"commands": "true", "environment": ["A={{ h.Secret }}"]`, `!cannot refer to a secret`, false},
		{sh, `"commands": ["{{ h.Word }}"]`, `!{{ h.Word }} comes from a host, an event or stored data, and cannot be in the position of a command name`, true},
		{sh, `"commands": "{{ h.List }}"`, `!from a host`, true},
		{sh, `"commands": ["sh -c \"ls {{ f.Word }}\""]`, `!argument of sh`, true},
		{sh, `"commands": [{"echo a": "b"}]`, `!put quotes around`, true},
		{"arn:aws:ssm:us-east-1::document/" + sh, `"commands": ["echo '{{ h.Word }}'"]`, `!single quotes`, true},
		{own, `"commands": ["iex {{ h.Word }}"], "shell": "powershell"`, `!uses iex`, true},
		{own, `"commands": "eval \"$A\"", "environment": ["A={{ h.Word }}"]`, `!$A comes from`, true},
		{own, `"commands": "true", "environment": ["A{{ h.Word }}=1"]`, `!cannot name a variable`, true},
		{own, `"commands": "true", "environment": "{{ h.List }}"`, `!cannot name a variable`, true},
	} {
		s := stepWith(t, ActionCommand, `{"DocumentName": "`+c.document+`", "Parameters": {`+c.parameters+`}}`)
		var got any
		command, err := s.Command(sampleScope(t), document.TrackIndirect)
		if err == nil {
			got = []any{command.Task.Document, command.Task.Parameters}
		}
		wantResult(t, c.parameters, got, err, c.want)
		if !c.static {
			c.want = "null"
		}
		wantResult(t, "static "+c.parameters, nil, s.CheckScript(func(name string) Origin { v, _ := sampleScope(t)(name); return v.Origin }), c.want)
	}
}

func TestWebhookBody(t *testing.T) {
	evaluateAll(t, ActionWebhook, func(s *Step, scope Scope) ([]string, error) {
		c, err := s.Command(scope, document.TrackIndirect)
		if err != nil {
			return nil, err
		}
		body, err := base64.StdEncoding.DecodeString(c.Task.Parameters["bodyBase64"][0])
		return []string{c.Task.Document, c.Task.Parameters["integration"][0], string(body)}, err
	}, [][2]string{
		{`{"IntegrationName": "chat"}`, `["Fleet-Webhook","{{ssm:/webhooks/chat}}",""]`},
		{`{"IntegrationName": "/a/b", "Body": "say {{ h.Quote }}"}`, `["Fleet-Webhook","{{ssm:/a/b}}","say a\"\\\n"]`},
		{`{"IntegrationName": "c", "Body": {"a": "{{ h.Quote }}"}}`, toJSON([]string{fleetWebhook, "{{ssm:/webhooks/c}}", `{"a":"a\"\\\n"}`})},
		{`{"IntegrationName": "c", "Body": "{\"a\": \"\\\"{{ h.Quote }}\", \"b\": {{ h.Quote }}, \"c\": {{ List }}}"}`,
			toJSON([]string{fleetWebhook, "{{ssm:/webhooks/c}}", `{"a": "\"a\"\\\n", "b": "a\"\\\n", "c": ["a","b"]}`})},
		{`{"IntegrationName": "{{ f.Word }}"}`, `!IntegrationName: a value from a host`},
		{`{"IntegrationName": "a}}"}`, `!invalid name`},
	})
}

// runOnShell resolves a step's command as a host does, and runs it in an empty directory that must stay empty.
func runOnShell(t *testing.T, s *Step, scope Scope, shell []string, env ...string) (stdout, stderr string, err error) {
	t.Helper()
	if _, err := exec.LookPath(shell[0]); err != nil {
		t.Skip(err)
	}
	c, err := s.Command(scope, document.TrackIndirect)
	if err != nil {
		t.Fatal(err)
	}
	content, _, _ := document.Builtin(c.Task.Document)
	d, err := document.Parse(content)
	if err != nil {
		t.Fatal(err)
	}
	steps, _, err := document.Resolve(d, c.Task.Parameters, document.CarriedBy(nil))
	if err != nil {
		t.Fatal(err)
	}
	lines, _ := document.Strings(steps[0].Inputs["runCommand"])
	variables, _ := document.Strings(steps[0].Inputs["environment"])
	file := filepath.Join(t.TempDir(), "script.ps1")
	if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var out, problems bytes.Buffer
	cmd := exec.CommandContext(t.Context(), shell[0], append(shell[1:], file)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.TempDir(), slices.Concat(os.Environ(), variables, env), &out, &problems
	err = cmd.Run()
	if left, _ := os.ReadDir(cmd.Dir); len(left) > 0 {
		t.Errorf("a value ran as code, and created %s", left[0].Name())
	}
	return out.String(), problems.String(), err
}

var hostileOutputs = []string{
	"", "*", "a  b", "-n", "$(touch ran)", "`touch ran`", `"; touch ran; "`, "'; touch ran; '", "\nEOF\ntouch ran\n", "EOF", `\`, "a[$(touch ran)]",
	"{{ h.Out }}", "{{ commands }}", "${RUNBOOK_VALUE_1}", "Xmark0x", "é世",
}

func outputScope(output string) Scope {
	return func(name string) (Value, error) {
		if name != "h.Out" {
			return Value{Data: name}, nil
		}
		return Value{output, fleet.FromHost}, nil
	}
}

func TestHostileOutputStaysData(t *testing.T) {
	s := stepWith(t, ActionCommand, `{"DocumentName": "AWS-RunShellScript", "Parameters": {"commands": [
		"x={{ h.Out }} # {{ h.Out }}",
		"printf '<%s>' {{ h.Out }} \"-{{ h.Out }}-\" \"$x\" \"$(printf %s. {{ h.Out }})\" ${none:-{{ h.Out }}}",
		"case other in {{ h.Out }}) echo matched;; esac",
		"cat <<EOF", "{{ h.Out }}", "EOF"]}}`)
	for _, shell := range []string{"sh", "bash"} {
		for _, v := range hostileOutputs {
			want := strings.ReplaceAll("<@><-@-><@><@.><@>@\n", "@", v)
			if got, stderr, err := runOnShell(t, s, outputScope(v), []string{shell}); got != want || err != nil {
				t.Errorf("%s: got %q, want %q: %v %s", shell, got, want, err, stderr)
			}
		}
	}
}

func handlerStep(runtime, script string) *Step {
	return &Step{Name: "s", Action: ActionScript, Used: []string{"Payload"}, Timeout: time.Minute, Inputs: map[string]any{
		"Runtime": runtime, "Handler": "main", "Script": script, "InputPayload": map[string]any{"in": "{{ h.Out }}"},
	}}
}

func TestPythonHandler(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip(err)
	}
	hostile := strings.Join(hostileOutputs, " ") + "{{fleet-secret:db:1}}"
	s := handlerStep("python3.11", `import os
print("loaded")
def main(events, context):
    os.system("echo child")
    return [events["in"], context["automation:EXECUTION_ID"], '{{ Word }}', __name__]
`)
	stdout, stderr, err := runOnShell(t, s, outputScope(hostile), []string{"sh"})
	if err != nil || stderr != "loaded\nchild\n" {
		t.Fatal(err, stderr)
	}
	values, err := s.CommandResults(Ran{Status: "Success", Code: new(0), Output: []byte(stdout)})
	wantResult(t, "Payload", values["s.Payload"].Data, err, toJSON([]string{hostile, "automation:EXECUTION_ID", "Word", "script"}))

	for _, c := range [][3]string{
		{"def main(e, c):\n    raise ValueError('broken')", "A=1", "ValueError: broken"},
		{"def other(e, c): pass", "A=1", "Script has no function main"},
		{"def main(e, c): pass", "PATH=" + t.TempDir(), "requires python3, which is not installed"},
	} {
		if stdout, stderr, err := runOnShell(t, handlerStep("python3.8", c[0]), outputScope(""), []string{"sh"}, c[1]); err == nil || stdout != "" || !strings.Contains(stderr, c[2]) {
			t.Errorf("%s: got %v, %q and %q", c[0], err, stdout, stderr)
		}
	}
}

func TestPowerShellHandler(t *testing.T) {
	testcheck.Long(t)
	pwsh := []string{"pwsh", "-NoProfile", "-NonInteractive", "-File"}
	hostile := strings.Join(hostileOutputs, " ")
	s := handlerStep("PowerShell 7.4", "Write-Host loaded\nWrite-Warning careful\nreturn @{out = ($env:InputPayload | ConvertFrom-Json).in}")
	stdout, stderr, err := runOnShell(t, s, outputScope(hostile), pwsh)
	if err != nil || strings.ReplaceAll(stderr, "\r", "") != "loaded\ncareful\n" {
		t.Fatal(err, stderr)
	}
	wantResult(t, "Payload", mustJSON(t, stdout), nil, toJSON(map[string]string{"out": hostile}))
	if stdout, stderr, err = runOnShell(t, handlerStep("PowerShell 7.4", "throw 'broken'"), outputScope(""), pwsh); err == nil || stdout != "" || !strings.Contains(stderr, "broken") {
		t.Errorf("got %v, %q and %q", err, stdout, stderr)
	}
}

func TestHandlerInputs(t *testing.T) {
	evaluateAll(t, ActionScript, func(s *Step, scope Scope) ([]string, error) {
		s.Timeout = time.Second
		c, err := s.Command(scope, document.TrackIndirect)
		if err != nil {
			return nil, err
		}
		return slices.Concat(c.Task.Parameters["executionTimeout"], c.Task.Parameters["shell"], c.Task.Parameters["environment"]), nil
	}, [][2]string{
		{`{"Runtime": "PowerShell 7.0", "Script": "{{ Words }}"}`, `["5","powershell","RUNBOOK_SCRIPT=YSBi","RUNBOOK_PAYLOAD=e30="]`},
		{`{"Runtime": "python3.8", "Script": "x = '{{ f.Word }}'"}`, `!{{ f.Word }} comes from a host, an event or stored data, and cannot be part of a script`},
		{`{"Runtime": "python3.8", "Script": "x = '{{ Words }}'"}`, `!pass it in InputPayload`},
		{`{"Runtime": "python3.8", "Script": "x"}`, `!Handler: expected the name of a function`},
		{`{"Runtime": "python3.8", "Script": "x", "Handler": "f", "InputPayload": "{"}`, `!InputPayload: expected a map or JSON text`},
		{`{"Runtime": "python2.7", "Script": "x"}`, `!Runtime: expected python3.x or PowerShell`},
	})
}

// An operator who starts a runbook that runs with its owner's permissions must not be able to
// inject code through its parameters.
func TestParameterStaysData(t *testing.T) {
	const ending = "EOF\n'\n'@\ntouch ran"
	values := map[string]any{"P": ending, "End": "EOF", "Touch": "touch ran", "List": []any{"EOF", "touch ran"}, "Words": "a b", "None": "", "Path": `C:\a b`, "Mark": "{{fleet-secret:db:1}}"}
	scope := func(name string) (Value, error) { return Value{Data: values[name]}, nil }
	for _, c := range [][3]string{
		{awsShellScript, "cat <<'EOF'\n{{ P }}\nEOF", "!quoted delimiter"},
		{awsShellScript, "cat <<'EOF'\n{{ End }}\n{{ Touch }}\nEOF", "!quoted delimiter"},
		{awsShellScript, "echo '\n{{ P }}\n'", "!single quotes"},
		{awsShellScript, "cat <<EOF\n{{ End }}\n{{ Touch }}\nEOF", `["cat <<EOF","${RUNBOOK_VALUE_1}","${RUNBOOK_VALUE_2}","EOF"]`},
		{awsShellScript, "cat <<EOF\n{{ List }}\nEOF", `["cat <<EOF","${RUNBOOK_VALUE_1}","EOF"]`},
		{awsShellScript, "cat <<EOF\n{{ P }}\nEOF\nls > {{ None }}", "!cannot be parsed"},
		{awsShellScript, "ls \\\n{{ List }}", `["ls \\","${RUNBOOK_VALUE_1}"]`},
		{awsShellScript, "ssh web ls {{ P }}", "!{{ P }} contains special characters, and it is in an argument of ssh"},
		{awsShellScript, "a=\"{{ P }}\"\nsh -c \"ls $a\"", "!$a contains special characters"},
		{awsShellScript, "ssh web ls {{ Words }}", `["ssh web ls ${RUNBOOK_VALUE_1}"]`},
		{awsShellScript, "bash <<EOF\n{{ Touch }}\nEOF", `["bash <<EOF","touch ran","EOF"]`},
		{awsShellScript, `echo "{{ Mark }}"`, "!cannot refer to a secret"},
		{awsPowerShell, `iex "ls {{ P }}"`, "!contains special characters, and it is in a PowerShell script that uses iex"},
		{awsPowerShell, `iex "ls {{ Path }}"`, `["iex \"ls ${env:RUNBOOK_VALUE_1}\""]`},
		{awsPowerShell, `Start-Process a "{{ P }}"`, `["Start-Process a \"${env:RUNBOOK_VALUE_1}\""]`},
		{awsPowerShell, "$a = @'\n{{ P }}\n'@", "!single quotes"},
		{awsPowerShell, "Get-Item `\n{{ P }}", "[\"Get-Item `\",\"${env:RUNBOOK_VALUE_1}\"]"},
	} {
		s := &Step{Action: ActionCommand, Inputs: map[string]any{"DocumentName": c[0], "Parameters": map[string]any{"commands": toList(strings.Split(c[1], "\n"))}}}
		var got []string
		command, err := s.Command(scope, document.TrackIndirect)
		if err == nil {
			got = command.Task.Parameters["commands"]
		}
		wantResult(t, c[1], got, err, c[2])
	}
}
