package document

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestSingleQuotes(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Skip(err)
	}
	for script, want := range map[string]string{
		`printf %s '{{ p }}'`: "@",
		`printf %s '{"a": "{{ p }}", "$b": "\{{ p }}"}' "{{ p }}"`: `{"a": "@", "$b": "\@"}@`,
		"x='a\n{{ p }}'; printf %s \"$x\"":                         "a\n@",
		`printf %s "$(printf %s '{{ p }}.')"`:                      "@.",
	} {
		lines, _ := json.Marshal(strings.Split(script, "\n"))
		d := parse(t, withInputs(`{"type":"String"}`, `{"runCommand":`+string(lines)+`}`))
		for _, value := range []string{"#ops", "a  *", `'; echo "$(id)" '`, "a\n`id`\\"} {
			parameters := map[string][]string{"p": {value}}
			steps, env, err := Resolve(d, parameters, nil)
			testcheck.NoError(t, err)
			resolved, _ := Strings(steps[0].Inputs["runCommand"])
			cmd := exec.CommandContext(t.Context(), sh, "-c", strings.Join(resolved, "\n"))
			cmd.Env = env
			if got, err := cmd.Output(); err != nil || string(got) != strings.ReplaceAll(want, "@", value) {
				t.Errorf("%q with %q printed %q, %v", resolved, value, got, err)
			}
		}
	}
}

func TestPowerShellSingleQuotes(t *testing.T) {
	d := parse(t, strings.Replace(withInputs(`{"type":"String"}`, `{"runCommand":"Write-Output 'a' 'to {{ p }}'"}`), "runShellScript", "runPowerShellScript", 1))
	steps, _, err := Resolve(d, map[string][]string{"p": {"#ops"}}, nil)
	testcheck.NoError(t, err)
	if got, want := steps[0].Inputs["runCommand"], `Write-Output 'a' "to ${env:SSM_p}"`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
