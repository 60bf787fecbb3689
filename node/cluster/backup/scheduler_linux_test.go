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

// The backup directory is a mount point, and the host reboots without the mount. Nothing is written
// to the disk below it until the mount is back.
func TestSchedulerMissingMount(t *testing.T) {
	simulate(t, func(k *testVoter) {
		mount := func() error { return syscall.Mount("fleet-test", k.dir, "tmpfs", 0, "size=12m,mode=700") }
		unmount := func() { testcheck.NoError(t, syscall.Unmount(k.dir, syscall.MNT_DETACH)) }
		if err := mount(); err != nil {
			k.t.Skipf("needs a mount: %v", err)
		}
		k.schedule("nightly", nightly, nil)
		k.want("nightly", "20000101T000000")

		k.stop()
		unmount()
		k.start()
		k.pass(3 * time.Hour)

		k.want("nightly")
		k.warns("is no longer mounted")

		testcheck.NoError(t, mount())
		defer unmount()
		k.pass(checkInterval)

		k.want("nightly", "20000101T030100")
		k.warns("")
	})
}

// The file system of the backup directory is missing before the first backup, so only fstab can show that.
func TestSchedulerMountNeverPresent(t *testing.T) {
	simulate(t, func(k *testVoter) {
		writeFstab := func(options string) {
			text := "/dev/a / ext4 defaults\n/dev/b " + k.dir + "-other ext4 defaults\n/dev/c " + filepath.Dir(k.dir) + "/ ext4 " + options
			testcheck.NoError(t, os.WriteFile(k.scheduler.cfg.Fstab, []byte(text), 0o600))
		}
		writeFstab("nofail")

		k.schedule("nightly", nightly, nil)

		k.want("nightly")
		k.warns("is not mounted")

		// A file system that is mounted by hand may be absent.
		writeFstab("noauto")
		k.pass(checkInterval)

		k.want("nightly", "20000101T000100")
		k.warns("")
	})
}
