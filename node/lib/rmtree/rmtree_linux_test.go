package rmtree

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestAll(t *testing.T) {
	outside, tree := t.TempDir(), t.TempDir()
	fill := func(t *testing.T) {
		testcheck.NoError(t, errors.Join(os.MkdirAll(tree+"/a/b", 0o700), os.WriteFile(tree+"/a/file", nil, 0o600),
			os.Symlink(outside, tree+"/link"), os.WriteFile(outside+"/keep", nil, 0o600)))
	}
	check := func(t *testing.T, removed string) {
		_, kept := os.Stat(outside + "/keep")
		if _, err := os.Lstat(removed); kept != nil || err == nil {
			t.Errorf("the file outside: %v; %s: %v", kept, removed, err)
		}
	}
	fill(t)
	testcheck.NoError(t, errors.Join(All(tree), All(tree)))
	check(t, tree)

	t.Run("bind mount", func(t *testing.T) {
		runtime.LockOSThread() // the thread and its namespace end with this test
		if syscall.Unshare(syscall.CLONE_NEWNS) != nil || syscall.Mount("", "/", "", syscall.MS_REC|syscall.MS_PRIVATE, "") != nil {
			t.Skip("mounting requires root")
		}
		fill(t)
		testcheck.NoError(t, syscall.Mount(outside, tree+"/a/b", "", syscall.MS_BIND, ""))
		defer syscall.Unmount(tree+"/a/b", 0)
		for _, path := range []string{tree, tree + "/a/b"} {
			if err := All(path); !errors.Is(err, syscall.EBUSY) {
				t.Errorf("%s: %v", path, err)
			}
		}
		check(t, tree+"/a/file")
	})
}
