package pkgexport

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// The vendor refuses an update and its new dependency. That makes the export incomplete, unless no
// host would install them.
func TestRefusedPackageThatBaselinesReject(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const (
		rejectingDefault = `{"OperatingSystem": "DEBIAN", "DefaultBaseline": true, "RejectedPatches": ["bad"]}`
		rejectingGroup   = `{"OperatingSystem": "DEBIAN", "RejectedPatches": ["bad"]}`
		approvingGroup   = `{"OperatingSystem": "DEBIAN", "ApprovedPatches": ["*"]}`
	)
	tests := []struct {
		name       string
		baselines  []string
		update     string // of the other package
		add        []string
		incomplete bool
	}{
		{name: "all baselines reject it", baselines: []string{rejectingDefault, rejectingGroup}, update: "app 2"},
		{name: "other hosts use the predefined baseline", baselines: []string{rejectingGroup}, update: "app 2", incomplete: true},
		{name: "one patch group approves it", baselines: []string{rejectingDefault, approvingGroup}, update: "app 2", incomplete: true},
		{name: "another update needs it", baselines: []string{rejectingDefault}, update: "app 2 bad (>= 2)", incomplete: true},
		{name: "the user adds it", baselines: []string{rejectingDefault}, update: "app 2", add: []string{"bad"}, incomplete: true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := newAptTripWith(t, []string{"app 1", "bad 1"}, []string{"bad 2 lib", "lib 1", test.update})
			r.sh("rm srv/0.deb srv/1.deb")
			r.export.Add = test.add
			for _, b := range test.baselines {
				r.export.Request.Baselines = append(r.export.Request.Baselines, json.RawMessage(b))
			}

			same(t, "packages", r.exportedVersions(), "app.all 2")

			same(t, "incomplete", r.export.Incomplete, test.incomplete)
			same(t, "the import warns", len(r.export.Gaps) > 0, test.incomplete)
			if notes := strings.Join(r.export.Notes, "\n"); !strings.Contains(notes, "left out bad.all 2") {
				t.Errorf("the notes are %q, want one that names bad.all 2", notes)
			}
		})
	}
}
