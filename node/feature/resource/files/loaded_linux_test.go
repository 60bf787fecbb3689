package files

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestOnlyNewRecordsEvict(t *testing.T) {
	s := corpusStep(t.TempDir(), "app.service")
	dir := filepath.Dir(s.loadedRecord())
	testcheck.NoError(t, os.MkdirAll(dir, 0o700))
	for i := range maxLoaded {
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%064d", i)), nil, 0o600))
	}

	for _, action := range []string{"adding", "replacing"} {
		testcheck.NoError(t, s.recordLoaded())
		records, err := os.ReadDir(dir)
		testcheck.NoError(t, err)
		if len(records) != maxLoaded {
			t.Errorf("%d records after %s one, want %d", len(records), action, maxLoaded)
		}
	}
}

func TestUnreadableRecordIsKept(t *testing.T) {
	s := corpusStep(t.TempDir(), "app.service")
	s.step.Reported = nil
	path := s.loadedRecord()
	testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	testcheck.NoError(t, os.Symlink(path, path)) // even root cannot read a loop

	if s.recordLoaded() == nil {
		t.Error("the read error was not reported")
	}
	if _, err := os.Readlink(path); err != nil {
		t.Errorf("the record was replaced: %v", err)
	}
}
