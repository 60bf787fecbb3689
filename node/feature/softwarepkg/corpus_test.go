package softwarepkg

import (
	"os"
	"reflect"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// corpusRecord is a package in the middle of a rollback, so that every field has a value.
func corpusRecord(dir string) *record {
	good := &version{Version: "1.0", Publisher: "Example", Architecture: "x86_64", SHA256: "aa"}
	bad := &version{Version: "2.0", Publisher: "Example", Architecture: "x86_64", SHA256: "bb"}

	return &record{
		Format:    1,
		Name:      "monitor",
		Good:      good,
		Since:     time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC),
		Arguments: []string{"SSM_PORT=80"},
		Partial:   bad,
		Change: &change{
			Step:    "configure",
			ID:      "6d5f1bb4",
			Started: 2,
			Scripts: []script{
				{Name: uninstall, Of: bad, MayLack: true, MayFail: true},
				{Name: install, Of: good},
			},
			Result:   good,
			Failure:  "install.sh timed out",
			Code:     137,
			TimedOut: true,
		},
		Rejected: &rejected{Attempt: "cc", Failure: "exit code 7"},
		dir:      dir,
	}
}

// The state of a package from each release since 0.4.0 loads with all of its values.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, corpusRecord(dir).save())
	}

	for _, dir := range testcheck.Corpora(t) {
		got, err := load(dir)
		testcheck.NoError(t, err)
		if want := corpusRecord(dir); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", dir, got, want)
		}
	}
}
