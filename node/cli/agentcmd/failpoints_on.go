//go:build failpoints && unix

package agentcmd

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
)

// failpoints returns a hook that lets a test kill a process at an exact step. The directory
// FLEET_FAILPOINTS holds a file named after each armed failpoint. The file contains the PID to
// SIGKILL when the failpoint is reached, or no PID to kill nothing. The first process to reach
// it claims the file by renaming it to NAME.hit. A process that kills itself does not
// continue.
func failpoints() failpoint.Hook {
	dir := os.Getenv("FLEET_FAILPOINTS")
	if dir == "" {
		return nil
	}
	return func(p failpoint.Point, _ fleet.CommandID) {
		file := filepath.Join(dir, string(p))
		if p == "" || os.Rename(file, file+".hit") != nil {
			return
		}
		b, err := os.ReadFile(file + ".hit")
		if err != nil {
			return
		}
		pid, err := strconv.Atoi(string(b))
		if err != nil {
			return
		}
		_ = syscall.Kill(pid, syscall.SIGKILL) // the process may have exited already
		if pid == os.Getpid() {
			select {}
		}
	}
}

// direct returns FLEET_DIRECT, the maximum number of targets that the leader delivers to
// without relays. It lets small test fleets use relays. 0 selects the default.
func direct() int {
	n, _ := strconv.Atoi(os.Getenv("FLEET_DIRECT")) // 0 if the variable is not set
	return n
}
