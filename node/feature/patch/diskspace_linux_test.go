package patch

import (
	"os"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
	"fleet/node/system/disk"
)

// dirOnOtherFileSystem returns a temporary directory that does not share a file system with path.
func dirOnOtherFileSystem(t *testing.T, path string) string {
	own, err := os.Stat(path)
	testcheck.NoError(t, err)

	for _, parent := range []string{"/dev/shm", "/var/tmp"} {
		info, err := os.Stat(parent)
		if err != nil || disk.Device(info) == disk.Device(own) {
			continue
		}
		dir, err := os.MkdirTemp(parent, "fleet-test-")
		testcheck.NoError(t, err)
		t.Cleanup(func() { os.RemoveAll(dir) })
		return dir
	}
	t.Skip("no second file system")
	return ""
}

// A package's files are on another file system than /usr and the cache, so its growth counts there.
func TestSpaceIsCheckedWhereThePackageIs(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1; File: /opt/app")
	other := dirOnOtherFileSystem(t, h.Root)
	h.sh("mv opt/app " + other + "; rm -r opt; ln -s " + other + " opt")
	h.security("app 2; " + onePetabyte)

	done, _ := h.run(Order{Operation: patchspec.Install}, "")

	wantPart(t, done.Problem(), "not enough disk space in "+h.Path("/opt")+":")
}
