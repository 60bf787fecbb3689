package session

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

// A regular file supports no deadlines, like a pipe on Windows.
func TestOutputWithoutDeadlinesIsReportedAsCut(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "output"))
	testcheck.NoError(t, err)

	o := &outputs{files: []*os.File{f}}
	o.limit(nil, 0, 0)
	if !o.copyUntilEnd(io.Discard, f) {
		t.Error("the output counts as complete")
	}
}
