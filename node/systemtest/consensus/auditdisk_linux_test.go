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

func TestTrailOnAFullDisk(t *testing.T) {
	t.Parallel()
	sim.Run(t, 1, 1, sim.Options{}, func(f *sim.Fleet) {
		awaitSameTrail(f, 1, "n1")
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
		if got := sim.WarningMessage(f.Nodes["n1"].LocalStatus().Warnings, warning.AuditUnwritable.Code); !strings.Contains(got, "no space left") {
			t.Errorf("the host reports %q", got)
		}
		testcheck.NoError(t, os.Remove(filler))
		if records := awaitSameTrail(f, 1, "n1"); countAction(records, "Test") != 50 || countAction(records, "EndCommand") != 1 {
			t.Errorf("lines are missing:\n%s", f.AuditLines("n1"))
		}
		f.Await(time.Minute, "the warning ends", func() bool {
			time.Sleep(time.Second)
			return f.Warning(warning.AuditUnwritable.Code) == ""
		})
	})
}
