package recordings

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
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
