package definition

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
	"fleet/node/spec/scap"
	"fleet/node/spec/snapshot"
)

// The definitions of each release since 0.4.0 load with all of their values. These are the types
// that the fleets of scripts/upgrade do not store, because they need files from a vendor.
func TestCorpus(t *testing.T) {
	digest := fleet.Sum([]byte("corpus")).String()
	files := fleet.FileSet{Manifest: digest}

	label := &snapshot.Label{Snapshot: "december"}
	checkCorpus(t, "snapshot-label.json", label, snapshot.Encode(label), snapshot.ParseLabel)

	set := &advisory.Set{FileSet: files, Newest: "2026-12-01T09:00:00Z", Records: 12, MaxAgeDays: 7}
	checkCorpus(t, "advisory-set.json", set, advisory.Encode(set), advisory.ParseSet)

	content := &scap.Content{FileSet: files, SHA256: digest, Profiles: []string{"cis_level1_server"}}
	checkCorpus(t, "hardening-content.json", content, content.Encode(), scap.ParseContent)
}

func checkCorpus[T any](t *testing.T, name string, want *T, encoded []byte, parse func([]byte) (*T, error)) {
	t.Helper()
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, name), encoded, 0o644))
	}

	for _, dir := range testcheck.Corpora(t) {
		stored, err := os.ReadFile(filepath.Join(dir, name))
		testcheck.NoError(t, err)
		got, err := parse(stored)
		testcheck.NoError(t, err)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s/%s:\ngot  %+v\nwant %+v", dir, name, got, want)
		}
	}
}
