//go:build unix

package private

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fleet/node/lib/testcheck"
)

// TestMakeTraversable checks that enrolling under umask 077 does not lock out the accounts
// that commands run as.
func TestMakeTraversable(t *testing.T) {
	top := t.TempDir()
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	testcheck.NoError(t, os.Mkdir(filepath.Join(top, "before"), 0o700))
	for _, path := range []string{"new/data/work", "before"} {
		testcheck.NoError(t, MakeTraversable(filepath.Join(top, path)))
	}
	for _, path := range []string{"new", "new/data", "new/data/work", "before"} {
		info, err := os.Stat(filepath.Join(top, path))
		if err != nil || info.Mode().Perm() != 0o711 {
			t.Errorf("%s: mode %v, %v; want 0711", path, info.Mode(), err)
		}
	}
}
