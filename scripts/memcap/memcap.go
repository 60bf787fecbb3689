// Package memcap runs a test in a child process that cannot allocate more than 512 MB.
// It needs no privileges. Only tests import it.
package memcap

import (
	"flag"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

const limitKiB = "500000"

// capped marks the child. It is a flag, because a TestMain may clear the environment and
// the child would then start another.
var capped = flag.Bool("memcap.child", false, "this process already runs under the memory cap")

// Run runs body under the cap. Call it from a top-level test, as its only statement.
// Outside Linux, and with the race detector, body runs without a cap.
func Run(t *testing.T, body func(t *testing.T)) {
	t.Helper()
	if !enforced() || *capped {
		body(t)
		return
	}
	t.Parallel()
	if out, err := child(t); err != nil || !strings.Contains(out, "--- PASS: "+t.Name()+" ") {
		t.Fatalf("under a memory cap of 512 MB: %v\n%.20000s", err, out)
	} else if testing.Verbose() {
		t.Log(out)
	}
}

func enforced() bool {
	info, ok := debug.ReadBuildInfo()
	return runtime.GOOS == "linux" && !(ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}))
}

// child runs the test again with RLIMIT_DATA, which counts all writable private memory.
func child(t *testing.T) (string, error) {
	binary, err := os.Executable()
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", "ulimit -d "+limitKiB+` && exec "$@"`, "sh",
		binary, "-memcap.child", "-test.v", "-test.timeout=3m", "-test.run=^"+t.Name()+"$")
	out, err := cmd.CombinedOutput()
	return string(out), err
}
