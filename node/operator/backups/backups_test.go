package backups

import (
	"errors"
	"os"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/operator/agekeys"
)

func TestExistingFilesAreNeverOverwritten(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, create := range map[string]func() error{
		"key":    func() error { _, _, err := GenerateKey("key", time.Now()); return err },
		"backup": func() error { return agekeys.RenameNoReplace("partial", "backup") },
	} {
		testcheck.NoError(t, errors.Join(os.WriteFile(name, []byte("old"), 0o600), os.WriteFile("partial", nil, 0o600)))
		refusal := create()
		got, err := os.ReadFile(name)
		testcheck.NoError(t, err)
		if refusal == nil || string(got) != "old" {
			t.Errorf("%s: got %q, %v; want the old content and an error", name, got, refusal)
		}
	}
}
