package enrollment

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestFencedLogIsKept(t *testing.T) {
	d := &Dir{path: t.TempDir()}
	for _, fenced := range []bool{false, true, true, false} {
		testcheck.NoError(t, os.Mkdir(d.File("quorum"), 0o700))
		testcheck.NoError(t, os.WriteFile(d.File("quorum/raft.db"), nil, 0o600))
		testcheck.NoError(t, d.Retire(Retired{Message: "why", Fenced: fenced}))
	}
	if logs, err := filepath.Glob(d.File(RetiredDir + "*/raft.db")); err != nil || len(logs) != 3 {
		t.Errorf("got %v, %v; want both fenced logs and the last one", logs, err)
	}
}
