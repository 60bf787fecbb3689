package hardening

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"fleet/node/feature/filestore"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/inventoryspec"
)

// corpusHost has only a data directory.
type corpusHost struct {
	filestore.Host
	dir string
}

func (h corpusHost) File(name string) string { return filepath.Join(h.dir, name) }

// The results of a scan from each release since 0.4.0 load with all of their values.
func TestCorpus(t *testing.T) {
	ended := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	want := state{
		Version:    1,
		MaxAgeDays: 30,
		Summary: inventoryspec.ScapSummary{
			Profile:            "base",
			Content:            "debian12",
			ContentSHA256:      "aa",
			ContentVersion:     "0.1.73",
			StartTime:          ended.Add(-time.Minute),
			EndTime:            ended,
			PassedCount:        "5",
			FailedCount:        "4",
			ManualCount:        "3",
			NotApplicableCount: "2",
			ErrorCount:         "1",
			Unknown:            "a rule could not be evaluated",
			ResultFile:         "/var/lib/fleet/hardening/base.xml",
			ResultSHA256:       "bb",
			ExecutionId:        "6d5f1bb4-0000-4000-8000-000000000001",
		},
		Results: []inventoryspec.ScapResult{
			{Profile: "base", Rule: "sshd_disable_root_login", Result: "fail", Severity: "high", Title: "Disable SSH root login"},
		},
	}

	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, os.MkdirAll(filepath.Join(dir, DirName), 0o755))
		part := &Part{host: corpusHost{dir: dir}}
		testcheck.NoError(t, part.save(&want))
	}

	dirs, _ := filepath.Glob("testdata/corpus/*")
	if len(dirs) == 0 {
		t.Fatal("no corpus")
	}
	for _, dir := range dirs {
		part := &Part{host: corpusHost{dir: dir}}
		got, err := part.states(ended.Add(time.Hour))
		testcheck.NoError(t, err)
		if !reflect.DeepEqual(got, []state{want}) {
			t.Errorf("%s:\ngot  %+v\nwant %+v", dir, got, want)
		}
	}
}
