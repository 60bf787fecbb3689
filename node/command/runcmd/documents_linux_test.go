package runcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
)

// TestDocuments runs typical real-world documents with real processes.
func TestDocuments(t *testing.T) {
	type given = map[string][]string
	tests := []struct {
		file       string
		parameters given
		state      fleet.InvocationState
		printed    string // output of all steps, in order
		words      string // substring of the reason
	}{
		{"two-platforms.yml", nil, fleet.Success, "up\n", ""},
		{"oldest.json", nil, fleet.Success, "/usr\n600\n", ""},
		{"oldest.json", given{"lines": {"echo 'a b'", "exit 168"}, "directory": {"/"}}, fleet.Success, "a b\n", ""},
		{"map-and-nulls.json", nil, fleet.Success, `{"role":"web","tier":1}` + "\nmore\n", ""},
		{"quotes.yaml", nil, fleet.Success, "no restart of db-1.example.org\nhost=db-1.example.org\ndb-1.example.org\n\n", ""},
		{"quotes.yaml", given{"Host": {"h"}, "Text": {`a "b" $(id) 'c'`}}, fleet.Success, "no restart of h\nhost=h\nh\n" + `a "b" $(id) 'c'` + "\n", ""},
		{"failures.yaml", nil, fleet.Failed, "first\nsecond\nthird\nlast\n", "step goesOn"},
		{"failures.yaml", given{"Code": {"1"}}, fleet.Failed, "first\nsecond\nlast\n", "step goesOn"},
		{"failures.yaml", given{"Code": {"168"}}, fleet.Failed, "first\nsecond\nlast\n", "step goesOn"},
	}
	for _, test := range tests {
		t.Run(test.file, func(t *testing.T) {
			t.Parallel()
			content, err := os.ReadFile(filepath.Join("testdata", "documents", test.file))
			if err != nil {
				t.Fatal(err)
			}
			r, d, _ := runReal(t, func(w *world) *order { return w.order(1, string(content), test.parameters) })
			printed := ""
			for _, s := range d.Steps {
				printed += string(s.Stdout.Inline)
			}
			if r.State != test.state || printed != test.printed || !strings.Contains(r.Reason, test.words) {
				t.Errorf("got %v, %q, %q, want %v, %q, %q (%+v)", r.State, r.Reason, printed, test.state, test.words, test.printed, d.Steps)
			}
		})
	}
	// A value that cannot be quoted safely for the shell is rejected before signing.
	content, err := os.ReadFile(filepath.Join("testdata", "documents", "quotes.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	d, err := document.Parse(content)
	if err != nil {
		t.Fatal(err)
	}
	_, err = document.Bind(d, given{"Host": {"a b;id"}}, nil)
	for _, want := range []string{"parameter Host", "step quotes (line 8 of the document)", "single quotes"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
