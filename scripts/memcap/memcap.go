// Package memcap runs a test in a child process that cannot allocate more than 512 MB.
// It needs no privileges. Only tests import it.
package memcap

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

const limitKiB = 500_000

// capped marks the child. It is a flag, because a TestMain may clear the environment and
// the child would then start another.
var capped = flag.Bool("memcap.child", false, "this process already runs under the memory cap")

// Run runs body under the cap. Call it from a top-level test, as its only statement.
// Outside Linux, and with the race detector, body runs without a cap.
func Run(t *testing.T, body func(t *testing.T)) {
	t.Helper()
	if *capped {
		body(t)
		checkUse(t)
		return
	}
	if !enforced() {
		body(t)
		return
	}

	t.Parallel()
	out, err := rerunWithMemoryLimit(t)
	passed := strings.Contains(out, "--- PASS: "+t.Name()+" ") // the exit code is also 0 if no test ran
	if err != nil || !passed {
		t.Fatalf("under a memory cap of 512 MB: %v\n%.20000s", err, out)
	}
	if testing.Verbose() {
		t.Log(out)
	}
}

// checkUse fails the test if mapped memory exceeds the cap. The rlimit alone can miss the last
// allocation: the kernel lets Go map memory that is already reserved, and rejects only the
// next mapping. Go never unmaps its heap, so checking once at the end is enough.
func checkUse(t *testing.T) {
	status, err := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(status), "VmData:")
	var used int
	_, scanErr := fmt.Sscan(rest, &used)

	if err != nil || scanErr != nil || used > limitKiB {
		t.Errorf("%d KiB of memory are mapped, at most %d are allowed (%v)", used, limitKiB, errors.Join(err, scanErr))
	}
	t.Logf("%d KiB mapped", used)
}

func enforced() bool {
	info, ok := debug.ReadBuildInfo()
	race := ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	return runtime.GOOS == "linux" && !race
}

// rerunWithMemoryLimit runs the test again with RLIMIT_DATA, which counts all writable private memory.
func rerunWithMemoryLimit(t *testing.T) (string, error) {
	binary, err := os.Executable()
	if err != nil {
		return "", err
	}

	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", fmt.Sprintf(`ulimit -d %d && exec "$@"`, limitKiB), "sh",
		binary, "-memcap.child", "-test.v", "-test.timeout=3m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "GOGC=100") // as in production
	out, err := cmd.CombinedOutput()
	return string(out), err
}
