package document

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

const sourceStep = `[{"action": "fleet:file", "name": "a", "inputs": {"path": "/a", "source": "./f"}}]`

// FuzzSources checks that hosts get any file byte for byte, however the document is written.
func FuzzSources(f *testing.F) {
	for _, text := range []string{"", "a\n", " a\n\tb \n\n", "\ufeffa\r\n", "\xff\x00", "---\nk: v\n...\n", "1.10", "\u00a0\u2028\x1b😀", "{{ssm:/x}}", "a\n\n  # b\n"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, written := range []string{
			"schemaVersion: '2.2'\r\nmainSteps: " + sourceStep + " # note",
			"  schemaVersion: '2.2'\n  mainSteps: " + sourceStep + "\n...\n",
			`{"schemaVersion": "2.2", "mainSteps": ` + sourceStep + "}\n",
		} {
			d, err := Parse([]byte(written))
			testcheck.NoError(t, err)
			whole, err := d.WithSources([]byte(written), map[string]SourceFile{"f": {Type: SourceRegular, Content: text}})
			if errors.Is(err, ErrSourcesTooLarge) {
				return
			}
			testcheck.NoError(t, err)
			d, err = Parse(whole)
			testcheck.NoError(t, err)
			steps, _, err := Resolve(d, nil, nil)
			if err != nil || steps[0].Sources[0].Content != text || !strings.Contains(Readable(string(whole)), "\nf (file)\n") {
				t.Errorf("%v, %v from\n%s", steps, err, whole)
			}
		}
	})
}

// Roles and grants are checked against SecretsOf.
func TestSecretsInSources(t *testing.T) {
	d, err := Parse([]byte(`schemaVersion: "2.2"
mainSteps: [{action: "fleet:tree", name: a, inputs: {path: /a/b, source: d, template: true}}]
sourceFiles: {d: {type: directory}, d/f: {text: "{{ssm-secure:/key}}", type: file}}`))
	testcheck.NoError(t, err)
	bound, err := Bind(d, nil, func(_, name string) ([]byte, error) { return []byte(SecretMark(name, 1)), nil })
	testcheck.NoError(t, err)
	if names, err := SecretsOf(d, bound); !slices.Equal(names, []string{"/key"}) {
		t.Errorf("got %v, %v", names, err)
	}
}
