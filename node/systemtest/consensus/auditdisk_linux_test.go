package consensus

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/warning"
)

// The disk with the audit files fills up. Commands still run, the status warns, and the lines are
// written once there is room.
func TestTrailOnAFullDisk(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		awaitSameTrail(f, 1, "n1")

		// Give the audit files a small disk of their own, and fill it.
		f.Crash("n1")
		t, dir := f.T, filepath.Join(f.DataDir("n1"), audit.Dir)
		if err := syscall.Mount("fleet-test", dir, "tmpfs", 0, "size=256k,mode=700"); err != nil {
			t.Skipf("needs a small disk: %v", err)
		}
		defer syscall.Unmount(dir, syscall.MNT_DETACH)
		f.Start("n1")
		awaitSameTrail(f, 1, "n1")
		filler := filepath.Join(dir, "filler")
		_ = os.WriteFile(filler, make([]byte, 1<<20), 0o600) // as much as fits

		growTrail(f, 500)
		c := f.Client()
		defer c.Close()
		f.CheckInvariants(f.Send(c))
		f.Await(time.Minute, "status reports the disk", func() bool {
			time.Sleep(time.Second)
			return f.Warning(warning.AuditUnwritable.Code) != ""
		})
		warnings := f.Nodes["n1"].LocalStatus().Warnings
		if got := sim.WarningMessage(warnings, warning.AuditUnwritable.Code); !strings.Contains(got, "no space left") {
			t.Errorf("the host warns %q, want \"no space left\"", got)
		}

		testcheck.NoError(t, os.Remove(filler))
		records := awaitSameTrail(f, 1, "n1")
		if tests, ends := countAction(records, "Test"), countAction(records, "EndCommand"); tests != 50 || ends != 1 {
			t.Errorf("got %d test lines and %d ends of commands, want 50 and 1:\n%s", tests, ends, f.AuditLines("n1"))
		}
		f.Await(time.Minute, "the warning ends", func() bool {
			time.Sleep(time.Second)
			return f.Warning(warning.AuditUnwritable.Code) == ""
		})
	})
}
