package node

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
)

func TestTrailOnAFullDisk(t *testing.T) {
	t.Parallel()
	withWindows(t, 1, 1, simulationOptions{}, func(f *windowFleet) {
		f.awaitSameTrail(1, "n1")
		f.crash("n1")
		t, dir := f.t, filepath.Join(f.data("n1"), audit.Dir)
		if err := syscall.Mount("fleet-test", dir, "tmpfs", 0, "size=256k,mode=700"); err != nil {
			t.Skipf("needs a small disk: %v", err)
		}
		defer syscall.Unmount(dir, syscall.MNT_DETACH)
		f.start("n1")
		f.awaitSameTrail(1, "n1")
		filler := filepath.Join(dir, "filler")
		_ = os.WriteFile(filler, make([]byte, 1<<20), 0o600) // as much as fits

		f.growTrail(500)
		c := f.client()
		defer c.Close()
		f.checkInvariants(f.mustSend(c))
		f.wait(time.Minute, "status reports the disk", func() bool {
			time.Sleep(time.Second)
			return f.warning(warning.AuditUnwritable.Code) != ""
		})
		if got := messageOf(f.nodes["n1"].LocalStatus().Warnings, warning.AuditUnwritable.Code); !strings.Contains(got, "no space left") {
			t.Errorf("the host reports %q", got)
		}
		testcheck.NoError(t, os.Remove(filler))
		if records := f.awaitSameTrail(1, "n1"); countAction(records, "Test") != 50 || countAction(records, "EndCommand") != 1 {
			t.Errorf("lines are missing:\n%s", f.trailFiles("n1"))
		}
		f.wait(time.Minute, "the warning ends", func() bool {
			time.Sleep(time.Second)
			return f.warning(warning.AuditUnwritable.Code) == ""
		})
	})
}
