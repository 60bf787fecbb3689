package enrollment

import (
	"os"
	"testing"

	"fleet/node/lib/testcheck"
)

// The machine record of each release since 0.4.0 loads with all of its values. Dir.Machine
// ignores a file that it cannot read, so a clone would otherwise go unnoticed.
func TestCorpus(t *testing.T) {
	want := Machine{Version: 1, System: "aa", Hardware: "bb", Address: "192.0.2.2:7946", Changed: 1797768000, Original: "192.0.2.1:7946"}
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, (&Dir{path: dir}).writeJSON(MachineFile, want, 0o644))
	}

	for _, dir := range testcheck.Corpora(t) {
		if got := (&Dir{path: dir}).Machine(); got != want {
			t.Errorf("%s: got %+v, want %+v", dir, got, want)
		}
	}
}
