package document

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestMarkForHosts(t *testing.T) {
	d, err := Parse([]byte(`
schemaVersion: "2.2"
parameters: {Check: {type: String, default: "False"}, commands: {type: StringList}}
mainSteps: [{name: s, action: "aws:runShellScript", inputs: {runCommand: "{{ commands }}"}}]`))
	testcheck.NoError(t, err)

	for name, test := range map[string]struct {
		script, check string
		want          []fleet.Capability
	}{
		"an ordinary run": {"a\nb\n", "False", nil},
		"CRLF":            {"a\r\nb\r\n", "False", []fleet.Capability{fleet.CanConvertScripts}},
		"a check":         {"a\nb\n", "True", []fleet.Capability{fleet.CanLimitChecks}},
	} {
		parameters := map[string][]string{"commands": {test.script}, "Check": {test.check}}
		err := MarkForHosts(d, parameters)
		if got := fleet.NeededCapabilities(parameters); err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, test.want)
		}
	}

	err = MarkForHosts(d, map[string][]string{"commands": {"a\r\nb\n"}})
	if err == nil || !strings.Contains(err.Error(), "mixed line endings") {
		t.Errorf("mixed line endings: got %v, want a refusal", err)
	}
}

func TestAnsibleRunsItsOwnCheck(t *testing.T) {
	content, _, _ := Builtin("AWS-ApplyAnsiblePlaybooks")
	d, err := Parse(content)
	testcheck.NoError(t, err)
	parameters := map[string][]string{"Check": {"True"}, "SourceType": {"S3"}, "SourceInfo": {`{"path": "https://example.com/a"}`}}
	fleet.RequireCapability(parameters, fleet.CanLimitChecks)

	steps, _, err := ResolveCommand(d, parameters, CarriedBy(parameters))
	testcheck.NoError(t, err)

	for _, s := range steps {
		if s.DryRun != RealRun {
			t.Errorf("step %s has DryRun %d, want it to run", s.Name, s.DryRun)
		}
	}
}
