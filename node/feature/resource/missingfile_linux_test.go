package resource

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

// A check edits a file that does not exist. It fails as the real run would, unless an earlier step may create the file.
func TestCheckOfAMissingFile(t *testing.T) {
	const line, block = "line path: @/a, line: x", "block path: @/a, block: x"
	const absent, depends = "the file does not exist", "would change: file @/a: set the line, if an earlier step creates the file\n"
	for _, test := range []struct {
		steps []string
		want  string
	}{
		{[]string{line}, absent},
		{[]string{block}, absent},
		{[]string{"file path: @/other", "file path: @/a, state: absent", line, "file path: @/a"}, absent},
		{[]string{line + ", create: true"}, "would change: file @/a: create\n"},
		{[]string{"file forEach: [@/a]", line}, depends},
		{[]string{"tree path: @, source: src", line}, depends},
		{[]string{"line path: @/a, forEach: [{line: w, create: true}, x]"}, depends},
		{[]string{"group name: root", line}, depends},
	} {
		r := newSiteRig(t, "touch src/a")
		r.parameters = map[string][]string{"Check": {"True"}}

		got := r.apply(test.steps...)

		if fails := test.want == absent; (got.State == fleet.Failed) != fails || !strings.Contains(got.Reason+got.stdout, test.want) {
			t.Errorf("%q: got %+v, want %q", test.steps, got, test.want)
		}
	}
}
