//go:build linux || darwin

package private

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestExposed(t *testing.T) {
	for mode, loose := range map[os.FileMode]bool{0o600: false, 0o400: false, 0o640: true, 0o604: true, 0o610: true} {
		path := filepath.Join(t.TempDir(), "file")
		testcheck.NoError(t, os.WriteFile(path, nil, 0o600))
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		testcheck.NoError(t, os.Chmod(path, mode))
		if why, err := Exposed(f); err != nil || (why != "") != loose {
			t.Errorf("mode %#o: %q, %v", mode, why, err)
		}
	}
}

func TestOwnerAndModeAreKept(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing owners requires root")
	}
	const user = 1234
	dir := t.TempDir()
	file := filepath.Join(dir, "key")
	err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chown(file, user, user), os.Chown(dir, user, user), os.Chmod(dir, 0o770|fs.ModeSetgid),
		Replace(file, nil, 0o600), MakeTraversable(dir))
	if err != nil {
		t.Fatal(err)
	}
	replaced, _ := os.Stat(file)
	if opened, _ := os.Stat(dir); owner(replaced).Uid != user || opened.Mode()&fs.ModeSetgid == 0 {
		t.Errorf("the file's owner is %d, and the directory's mode %s", owner(replaced).Uid, opened.Mode())
	}
}
