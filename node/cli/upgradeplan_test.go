package cli

import (
	"debug/elf"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
)

func TestUpgradeSkipsHostsWithoutService(t *testing.T) {
	if _, err := os.Stat("/run/systemd/system"); err == nil || runtime.GOOS != "linux" {
		t.Skip("the hosts report this machine's services, so it must be a container")
	}
	w, _ := startFleet(t, 2, 1, func(o *devfleet.Options) {
		o.Inventory = true
		o.InventoryTypes = []string{"AWS:InstanceInformation", "AWS:Service"}
	})
	w.run(t, "inventory", "collect")

	// Mark a copy of the test binary as one for another platform, so that the client does not run it.
	program, err := os.ReadFile("/proc/self/exe")
	testcheck.NoError(t, err)
	program[elf.EI_OSABI] = byte(elf.ELFOSABI_FREEBSD)
	file := filepath.Join(t.TempDir(), "fleet")
	testcheck.NoError(t, os.WriteFile(file, program, 0o600))

	w.check(t, cmdenv.ExitDone, `^2 hosts would be upgraded`, `node\[01-02\] will probably fail.*\n.*add --skip-unsupported`,
		"upgrade", "--file", file, "--dry-run")
	w.check(t, cmdenv.ExitDone, `^0 hosts would be upgraded`, `skipped +node\[01-02\]: the agent is not a systemd service`,
		"upgrade", "--file", file, "--skip-unsupported", "--dry-run")
	w.check(t, cmdenv.ExitSome, `, 1 skipped\n`, `skipped +node01: `,
		"upgrade", "--file", file, "--skip-unsupported", "--exclude", "node02", "--yes")
	w.check(t, cmdenv.ExitDone, `^1 host would be upgraded`, `node02 will probably fail`,
		"upgrade", "--file", file, "--skip-unsupported", "--canary", "node02", "--dry-run")
}
