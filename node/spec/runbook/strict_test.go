package runbook

import (
	"os/exec"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/lib/testcheck"
)

func TestStrictScripts(t *testing.T) {
	for _, c := range []struct {
		shell, script, output string
		fails                 bool
	}{
		{"sh", "# comment\necho a\nfalse\necho b", "a\n", true},
		{"sh", "false || true\necho b", "b\n", false},
		{"bash", "#!/usr/bin/env bash\necho $LINENO\nfalse | cat\necho b", "2\n", true},
	} {
		if _, err := exec.LookPath(c.shell); err != nil {
			t.Skip(err)
		}
		s := &Step{Action: ActionCommand, Inputs: map[string]any{"DocumentName": awsShellScript, "Strict": true, "Parameters": map[string]any{"commands": c.script}}}
		command, err := s.Command(validationScope, document.TrackIndirect)
		testcheck.NoError(t, err)
		shell := exec.Command(c.shell)
		shell.Stdin = strings.NewReader(strings.Join(command.Task.Parameters["commands"], "\n"))
		if output, err := shell.CombinedOutput(); string(output) != c.output || (err != nil) != c.fails {
			t.Errorf("%q printed %q: %v", c.script, output, err)
		}
	}
}
