package recordings

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
)

// With --data-dir /data, the directory /data/recordings can be the user's.
func TestSweepKeepsOtherFiles(t *testing.T) {
	k := storeIn(t.TempDir())
	testcheck.NoError(t, os.MkdirAll(k.dir(), 0o700))
	for _, name := range []string{"wedding.mp4", string(sessionID(1))} {
		path, old := filepath.Join(k.dir(), name), time.Now().Add(-2*Retention)
		testcheck.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, old, old)))
	}
	testcheck.NoError(t, k.sweep())
	if left := must(os.ReadDir(k.dir())); len(left) != 1 || left[0].Name() != "wedding.mp4" {
		t.Errorf("left: %v", left)
	}
}

func TestIndexSkipsZeroedPart(t *testing.T) {
	k := storeIn(t.TempDir())
	putCommand(k, 1, web1, "kim", "")
	check(k.accept(&rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: sessionID(1), InstanceId: web1, Recorded: fleet.RecordedYes}}))

	path := must(filepath.Glob(filepath.Join(k.index.dir(), "*")))[0]
	zeros := make([]byte, 2*maxLine)
	check(os.WriteFile(path, slices.Concat(zeros, must(os.ReadFile(path))), 0o600))

	page, err := k.List(t.Context(), &query{MaxResults: 2})
	testcheck.NoError(t, err)
	if len(page.Sessions) != 1 {
		t.Errorf("sessions: %+v", page.Sessions)
	}
}

// The index has a file for each day. A sweep removes it on the day after its retention has ended.
func TestIndexRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the date must not change during the test
		k := storeIn(t.TempDir())
		fileOf := func(age time.Duration, suffix string) string {
			return time.Now().Add(-age).UTC().Format(time.DateOnly) + suffix
		}
		wantKept := map[string]bool{
			fileOf(retention[shortTerm], shortTerm):     true,
			fileOf(retention[shortTerm]+day, shortTerm): false,
			fileOf(retention[longTerm], longTerm):       true,
			fileOf(retention[longTerm]+day, longTerm):   false,
			fileOf(2*Retention, ".year.v2"):             true, // a newer release wrote it
			fileOf(2*Retention, ".txt"):                 true,
		}
		testcheck.NoError(t, os.MkdirAll(k.index.dir(), 0o700))
		for name := range wantKept {
			testcheck.NoError(t, os.WriteFile(filepath.Join(k.index.dir(), name), nil, 0o600))
		}

		testcheck.NoError(t, k.index.sweep())

		for name, want := range wantKept {
			if _, err := os.Stat(filepath.Join(k.index.dir(), name)); (err == nil) != want {
				t.Errorf("%s: got %v, want kept to be %t", name, err, want)
			}
		}
	})
}
