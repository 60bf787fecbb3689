package document

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

const sampleSession = `
schemaVersion: 1.0
sessionType: InteractiveCommands
parameters:
  idle: {type: String, default: "5"}
  file: {type: String}
inputs: {runAsEnabled: "True", runAsDefaultUser: app, idleSessionTimeout: "{{idle}}", maxSessionDuration: "", kmsKeyId: k, shellProfile: {linux: cd}}
properties:
  linux: {commands: [cd /, "tail {{ file }}"], runAsElevated: true, separateOutputStream: true}
`

// Terraform sends null for the inputs that are not set.
func TestSessionLogInputs(t *testing.T) {
	d, err := ParseSession([]byte(`{"schemaVersion": "1.0", "sessionType": "Standard_Stream",
		"inputs": {"s3BucketName": "logs", "cloudWatchLogGroupName": null}}`))
	testcheck.NoError(t, err)
	if got := strings.Join(d.LogInputs, " "); got != "s3BucketName" {
		t.Errorf("got %q, want only the input that is set", got)
	}
}

func TestSession(t *testing.T) {
	d, err := ParseSession([]byte(sampleSession))
	testcheck.NoError(t, err)
	if len(d.Warnings) != 2 || !strings.Contains(d.Warnings[0], "kmsKeyId") || !strings.Contains(d.Warnings[1], "separateOutputStream") {
		t.Errorf("warnings: %q", d.Warnings)
	}
	got, err := d.Resolve(map[string][]string{"file": {"-f {{idle}}"}})
	want := &SessionSettings{
		Inputs:   &SessionInputs{RunAs: true, User: "app", Idle: 5 * time.Minute, LinuxProfile: "cd"},
		Commands: map[string]SessionCommand{"linux": {"cd /\ntail -f {{idle}}", true}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for want, given := range map[string]map[string][]string{
		"file is required":   nil,
		"idleSessionTimeout": {"file": {"f"}, "idle": {"0"}},
		"FleetParameters":    {"file": {"f"}, "FleetParameters": {"x"}},
	} {
		if _, err := d.Resolve(given); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %s", given, err, want)
		}
	}
}

func TestBadSessions(t *testing.T) {
	for _, c := range [][3]string{
		{"1.0", "2.2", "schemaVersion"},
		{"InteractiveCommands", "Shell", "sessionType"},
		{"InteractiveCommands", "Port", "requires portNumber"},
		{"runAsEnabled", "runAsEnable", "did you mean"},
		{`"True"`, "1", "true or false"},
		{`""`, "1441", "1 to 1440"},
		{`default: "5"`, `default: "{{ssm:/idle}}"`, "stored parameters"},
		{"{type: String}", `{type: StringList, default: '["\u007b{ssm:/x}}"]'}`, "stored parameters"},
		{"{type: String}", "{type: String, interpolationType: ENV_VAR}", "interpolationType"},
		{"cd /,", "{a: b},", "list of strings"},
		{"  linux: {commands", "  solaris: {commands", "requires commands"},
		{"app", strings.Repeat("x", MaxContent), "too large"},
	} {
		if _, err := ParseSession([]byte(strings.Replace(sampleSession, c[0], c[1], 1))); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%.40s: got %v, want %s", c[1], err, c[2])
		}
	}
}

func FuzzParseSession(f *testing.F) {
	f.Add(sampleSession, "f")
	f.Add(`{"schemaVersion":"1.0","sessionType":"Port","parameters":{"file":{"type":"StringMap"}},"properties":{"portNumber":"{{file}}"}}`, "{}")
	f.Fuzz(func(t *testing.T, content, value string) {
		if d, err := ParseSession([]byte(content)); err == nil {
			if s, err := d.Resolve(map[string][]string{"file": {value}}); err == nil && d.Type != SessionShell && len(s.Commands)+len(s.Port) == 0 {
				t.Error("the session would fall back to a shell")
			}
		}
	})
}

func TestRunAsWithoutUserWarns(t *testing.T) {
	d, err := ParseSession([]byte(`{"schemaVersion": "1.0", "sessionType": "Standard_Stream",
		"inputs": {"runAsEnabled": true, "runAsDefaultUser": ""}}`))
	testcheck.NoError(t, err)
	if len(d.Warnings) != 1 || !strings.Contains(d.Warnings[0], "USER@ID") {
		t.Errorf("warnings: %q", d.Warnings)
	}
}
