package resource

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The checks of a file print a value with shell syntax, and do not run it. That includes the %s
// which validate replaces.
func TestValuesInChecksStayData(t *testing.T) {
	const value = `'%s'"; echo injected; "$(echo too)`
	r := newSiteRig(t, "")
	r.parameters = map[string][]string{"Text": {value}}

	for _, input := range []string{"validate", "verify", "health"} {
		r.fails("code 1: "+value, "file path: @/f, content: a, "+input+`: 'echo "{{ Text }}"; false %s'`)
	}
}

// While the record of a file's secrets is damaged, the checks and diffs of other files show nothing
// that could be one of them. Running that file's step again rebuilds the record.
func TestDamagedSecretRecordHidesOutput(t *testing.T) {
	const (
		writeKey   = "line path: @/key, create: true, line: 'key {{ssm-secure:/api}}'"
		writeToken = "line path: @/key, create: true, line: 'token {{ssm-secure:/db}}'"
	)
	for name, damaged := range map[string]string{
		"zeroed":     "\x00\x00\x00",
		"cut off":    `{"Path": "/`,
		"wrong path": `{"Path": "/other", "Lines": ["(secret /api)"]}`,
		"empty":      "",
	} {
		t.Run(name, func(t *testing.T) {
			r := newSiteRig(t, "")
			r.secrets["/api"] = "hunter2" // apply fails the test if it sees these
			r.secrets["/db"] = "swordfish"
			r.succeeds(writeKey, writeToken)
			markers, _ := filepath.Glob(r.File("secret-files/*"))
			r.must(os.WriteFile(markers[0], []byte(damaged), 0o600))

			r.fails("output is hidden", "file path: @/b, verify: 'head -1 @/key; false'")
			r.fails("output is hidden", "file path: @/b, content: b, validate: 'head -1 @/key; false %s'")
			r.sh("echo old >etc/public")
			if got := r.apply("file path: @/public, content: new"); !strings.Contains(got.stderr, "-(hidden)") {
				t.Errorf("got the diff %q, want the old line to be hidden", got.stderr)
			}

			r.succeeds(writeKey)
			r.fails("code 1: visible", "file path: @/b, verify: 'echo visible; false'")
			if damaged != "" { // the other step has not run again, but its secret is still covered
				r.fails("code 1: ***", "file path: @/b, verify: 'tail -1 @/key; false'")
			}
		})
	}
}
