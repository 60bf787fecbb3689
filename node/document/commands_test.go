package document

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// commandDocumentText returns a document with one step, and the parameters V and W.
func commandDocumentText(action string, inputs map[string]any) string {
	return fmt.Sprintf(`{"schemaVersion": "2.2",
		"parameters": {"V": {"type": "String", "default": "x"}, "W": {"type": "String", "default": "x"}},
		"mainSteps": [{"action": %q, "name": "s", "inputs": %s}]}`, action, asJSON(inputs))
}

func commandDocument(t *testing.T, action string, inputs map[string]any) *Document {
	t.Helper()
	return parse(t, commandDocumentText(action, inputs))
}

func cronInputs(command string) map[string]any {
	return map[string]any{"name": "job", "schedule": "@daily", "command": command}
}

// withValue sets both the parameter V and the stored parameter /v.
func withValue(value string) map[string][]string {
	return map[string][]string{"V": {value}, Stored: {"/v\n" + value}}
}

func stepOnHost(t *testing.T, d *Document, parameters map[string][]string) *Step {
	t.Helper()
	steps, _, err := ResolveOnHost(d, parameters, CarriedBy(parameters))
	testcheck.NoError(t, err)
	return &steps[0]
}

// cronCommand returns what cron passes to the shell for the first job of a step.
func cronCommand(t *testing.T, s *Step) string {
	t.Helper()
	items, err := s.Items()
	testcheck.NoError(t, err)
	job, err := items[0].Cron()
	testcheck.NoError(t, err)

	_, line, _ := strings.Cut(asText(job.File.Inputs["content"]), "@daily root ")
	return strings.ReplaceAll(line, `\%`, "%")
}

// wantOutput runs a script with sh in an empty directory, which must stay empty.
func wantOutput(t *testing.T, script, want string) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("needs sh")
	}
	sh := exec.CommandContext(t.Context(), "sh", "-c", script)
	sh.Dir = t.TempDir()
	got, err := sh.CombinedOutput()

	if err != nil || string(got) != want {
		t.Errorf("%q printed %q (%v), want %q", script, got, err, want)
	}
	if _, err := os.Stat(filepath.Join(sh.Dir, "ran")); err == nil {
		t.Errorf("%q ran the value as code", script)
	}
}

var hostileValues = []string{
	`a; touch ran`, `$(touch ran)`, "`touch ran`", `"; touch ran; "`, `'; touch ran; '`, `\"; touch ran #`,
	`a touch ran`, `a\`, `a\\b`, `100% \% '$a' %s`,
}

// A value with shell syntax arrives unchanged in each quoting style, whether it comes from the
// caller or from a stored parameter, and also in an item of forEach.
func TestValuesInCommandsStayData(t *testing.T) {
	commands := []string{
		`printf '%s' "{{ V }}"`,
		`printf '%s' '{{ V }}'`,
		`printf '%s' "{{ssm:/v}}"`,
		`v={{ V }}; printf '%s' "$v"`,
		"v=`printf '%s' '{{ V }}'`; printf '%s' \"$v\"",
	}
	for _, command := range commands {
		job := commandDocument(t, ActionCron, cronInputs(command))
		items := commandDocument(t, ActionCron, map[string]any{"forEach": []any{cronInputs(command)}})
		file := commandDocument(t, ActionFile, map[string]any{"path": "/f", "verify": command, "health": []any{"true", command}})

		for _, value := range hostileValues {
			wantOutput(t, cronCommand(t, stepOnHost(t, job, withValue(value))), value)
			wantOutput(t, cronCommand(t, stepOnHost(t, items, withValue(value))), value)

			for _, input := range []string{"verify", "health"} {
				lines, _ := Strings(stepOnHost(t, file, withValue(value)).Inputs[input])
				wantOutput(t, strings.Join(lines, "\n"), value)
			}
		}
	}
}

// A line feed in a value cannot add a job to a crontab, or a line to a check.
func TestLineFeedInCommandValue(t *testing.T) {
	const command, value = `printf '%s' "{{ V }}" # {{ V }}`, "a\ntouch ran"

	_, err := stepOnHost(t, commandDocument(t, ActionCron, cronInputs(command)), withValue(value)).Cron()
	if err == nil || !strings.Contains(err.Error(), "one line") {
		t.Errorf("the cron job gave %v, want an error about one line", err)
	}

	file := commandDocument(t, ActionFile, map[string]any{"path": "/f", "verify": command})
	wantOutput(t, asText(stepOnHost(t, file, withValue(value)).Inputs["verify"]), value)
}

// Values that were data all along give the same job as on a host that pastes them, so that an
// upgrade causes no drift. So does a reference that is the whole command.
func TestOrdinaryValuesAreStillPasted(t *testing.T) {
	for command, value := range map[string]string{
		`backup {{ V }}`:            "/srv/a-1.db",
		`backup {{ V }} >/dev/null`: "--full --quiet /srv/*.db",
		`date "+{{ V }}"`:           "%F %T (it's local)",
		`curl '{{ V }}'`:            `https://example.com/?a=1&b="$2"`,
		`NAME="{{ V }}" backup`:     "a b",
		`backup # {{ V }}`:          "nightly; ask Ann",
		`su app -c 'tool {{ V }}'`:  "word",
		`{{ V }} --all`:             "nice backup",
		`{{ V }}`:                   `a | b >"$HOME/c"`,
		` {{ssm:/v}} `:              `a | b`,
	} {
		d := commandDocument(t, ActionCron, cronInputs(command))
		parameters := withValue(value)
		pasted, _, err := Resolve(d, parameters, CarriedBy(parameters))
		testcheck.NoError(t, err)

		if got, want := stepOnHost(t, d, parameters).Inputs, pasted[0].Inputs; !reflect.DeepEqual(got, want) {
			t.Errorf("%s with %q gave %q, want %q", command, value, got, want)
		}
		if err := RequireQuotingMarker(d, parameters); err != nil {
			t.Errorf("%s with %q gave %v, want it to run on older hosts too", command, value, err)
		}
	}
}

// A value with shell syntax is rejected where quoting would not keep it from running, also in a
// dry run. The script of a patch step may be for PowerShell, so it accepts only words.
func TestUnsafePlacesInCommands(t *testing.T) {
	for _, c := range []struct{ action, input, command string }{
		{ActionCron, "command", `sh -c "echo {{ V }}"`},
		{ActionCron, "command", `echo "{{ V }}" | sh`},
		{ActionCron, "command", `{{ V }} --all`},
		{ActionLine, "validate", `v="{{ V }}"; eval "$v" %s`},
		{ActionBlock, "verify", `echo $(({{ V }}))`},
		{ActionTree, "health", `echo "{{ V }}`},
		{"fleet:patch", "before", `drain "{{ V }}"`},
		{"fleet:patchV3", "health", `probe {{ V }}`},
	} {
		d := commandDocument(t, c.action, map[string]any{c.input: c.command})
		parameters := withValue("a; touch ran")

		_, _, err := ResolveOnHost(d, parameters, CarriedBy(parameters))
		_, _, dryRunErr := ResolveDryRun(d, parameters, CarriedBy(parameters))

		if fleet.KindOf(err) != fleet.Invalid || fleet.KindOf(dryRunErr) != fleet.Invalid {
			t.Errorf("%s gave %v, and %v in a dry run; want the value to be rejected", c.command, err, dryRunErr)
		}
	}
}

// A harmless value that imitates the placeholder of another value does not move that value into code.
func TestValueCannotImitatePlaceholder(t *testing.T) {
	const script = `sh -c "echo {{ W }}"; echo "{{ V }}"`
	parameters := map[string][]string{"V": {"; touch ran"}, "W": {markPrefix + "0x"}}

	for action, input := range map[string]string{"aws:runShellScript": "runCommand", ActionFile: "verify"} {
		d := commandDocument(t, action, map[string]any{input: []any{script}})
		lines, _ := Strings(stepOnHost(t, d, parameters).Inputs[input])

		wantOutput(t, "SSM_V='; touch ran'; "+strings.Join(lines, "\n"), markPrefix+"0x\n; touch ran\n")
	}
}

// A command that an older host would run unsafely gets the marker, and is refused without it. That
// includes a value that reaches the command of a nested document.
func TestQuotingMarker(t *testing.T) {
	job := commandDocument(t, ActionCron, cronInputs(`echo "{{ V }}"`))
	outer := commandDocument(t, ActionDocument, map[string]any{
		"documentType": "SSMDocument", "documentPath": "job", "documentParameters": map[string]any{"V": "{{ V }}"},
	})
	parameters := map[string][]string{
		"V":       {"$(touch ran)"},
		Documents: {"job\n" + commandDocumentText(ActionCron, cronInputs(`echo "{{ V }}"`))},
	}

	for name, d := range map[string]*Document{"direct": job, "nested": outer} {
		t.Run(name, func(t *testing.T) {
			testcheck.Error(t, RequireQuotingMarker(d, parameters), fleet.Invalid, "would run as code")

			marked, err := MarkQuoting(d, parameters)
			testcheck.NoError(t, err)
			testcheck.NoError(t, RequireQuotingMarker(d, marked))
		})
	}
}

// Lint points out the references in commands that run as code, or that reject some values.
func TestLintOfCommands(t *testing.T) {
	for command, want := range map[string]string{
		`backup "{{ V }}"`:       "",
		`{{ V }}`:                "allows any command",
		`sh -c "backup {{ V }}"`: "in an argument of sh",
	} {
		for _, inputs := range []map[string]any{cronInputs(command), {"forEach": []any{cronInputs(command)}}} {
			got := ""
			for _, problem := range commandDocument(t, ActionCron, inputs).lint() {
				got += problem.Text
			}

			if !strings.Contains(got, want) || (want == "" && got != "") {
				t.Errorf("%v gave %q, want %q", inputs, got, want)
			}
		}
	}
}

func TestQuotedValuesAreNamed(t *testing.T) {
	d := commandDocument(t, ActionCron, cronInputs("backup {{ W }} {{ V }}"))

	got := Warnings(d, map[string][]string{"V": {"a; b"}})
	if len(got) != 1 || !strings.HasPrefix(got[0], "step s: the value of {{ V }} contains shell syntax") {
		t.Errorf("got the warnings %q, want one about V", got)
	}
	if got := Warnings(d, map[string][]string{"V": {"plain"}}); len(got) != 0 {
		t.Errorf("got the warnings %q for an ordinary value", got)
	}
}
