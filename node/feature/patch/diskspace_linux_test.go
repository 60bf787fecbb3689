package patch

import (
	"os"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// A package's files are on another file system than /usr and the cache, so its growth counts there.
func TestSpaceIsCheckedWhereThePackageIs(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	other, err := os.MkdirTemp("/dev/shm", "fleet-test-")
	if err != nil {
		t.Skipf("no second file system: %v", err)
	}
	t.Cleanup(func() { os.RemoveAll(other) })
	h := newAptHost(t, "app 1; File: /opt/app")
	h.sh("mv opt/app " + other + "; rm -r opt; ln -s " + other + " opt")
	h.security("app 2; " + onePetabyte)

	done, _ := h.run(Order{Operation: patchspec.Install}, "")

	wantPart(t, done.Problem(), "not enough disk space in "+h.Path("/opt")+":")
}
