package backup

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// Backups leave free space for the Raft log, which may share the disk. They never delete an
// old backup to make room, and resume once space is available.
func TestSchedulerFullDisk(t *testing.T) {
	testcheck.Long(t)
	simulate(t, func(k *testVoter) {
		if err := syscall.Mount("fleet-test", k.dir, "tmpfs", 0, "size=12m,mode=700"); err != nil {
			k.t.Skipf("needs a small disk: %v", err)
		}
		defer func() { testcheck.NoError(t, syscall.Unmount(k.dir, syscall.MNT_DETACH)) }()
		k.schedule("nightly", nightly, nil)
		k.pass(3 * day)
		k.want("nightly", "20000101T020000", "20000102T020000", "20000103T020000")
		filler := filepath.Join(k.dir, "filler")
		testcheck.NoError(t, os.WriteFile(filler, make([]byte, 3<<20), 0o600))
		k.pass(2 * day)
		k.want("nightly", "20000101T020000", "20000102T020000", "20000103T020000")
		k.warns("BackupFailed: backup schedule nightly did not create a backup: DiskFull: ")
		testcheck.NoError(t, os.Remove(filler))
		k.pass((backoffChecks + 1) * time.Minute)
		k.warns("")
		if got := k.times("nightly"); len(got) != 3 || got[0] != "20000102T020000" {
			t.Errorf("when there is room again: %v", got)
		}
	})
}
