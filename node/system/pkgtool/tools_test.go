package pkgtool

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestErrorSummaryOfPython(t *testing.T) {
	const stderr = `Traceback (most recent call last):
  File "<string>", line 1, in <module>
ZeroDivisionError: division by zero
`
	if got := ErrorSummary(stderr); got != "ZeroDivisionError: division by zero" {
		t.Errorf("got %q", got)
	}
}

func TestErrorSummaryLeavesOutProgress(t *testing.T) {
	const stderr = `Updating and loading repositories:
 lab                                    100% | 984.9 KiB/s |   2.0 KiB |  00m00s
Repositories loaded.
Total size of inbound packages is 6 KiB. Need to download 6 KiB.
After this operation, 0 B extra will be used (install 15 B, remove 15 B).
--------------------------------------------------------------------------------
Running transaction
[1/3] Prepare transaction               100% |  22.0   B/s |   2.0   B |  00m00s
>>> Running %pre scriptlet: app-0:2-1.noarch
>>> Error in %pre scriptlet: app-0:2-1.noarch
Transaction failed: Rpm transaction failed.
`
	const want = ">>> Error in %pre scriptlet: app-0:2-1.noarch; Transaction failed: Rpm transaction failed."
	if got := ErrorSummary(stderr); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDaemonOfAPackageKeepsItsOutput(t *testing.T) {
	t.Parallel()
	tools := &Tools{Log: io.Discard, WorkDir: t.TempDir()}
	const daemon = `for i in $(seq 200); do test -e go && break; sleep 0.1; done; echo 1; sleep 0.2; echo 2; echo 3 >&2; touch alive`
	testcheck.NoError(t, tools.Once(t.Context(), "/bin/sh", "-c", "("+daemon+") &"))
	testcheck.NoError(t, os.WriteFile(filepath.Join(tools.WorkDir, "go"), nil, 0o600))
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		if _, err := os.Stat(filepath.Join(tools.WorkDir, "alive")); err == nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal("the daemon died")
		}
	}
}
