package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
)

// A pipeline releases to two hosts while node02 is off. It can accept that with --online, and every
// run names the host.
func TestApplyWithAnOfflineHost(t *testing.T) {
	testcheck.Long(t)
	w, f := startFleet(t, 2, 1, func(o *devfleet.Options) { o.Inventory = true })
	dir := t.TempDir()
	release := func(script string, wantCode int, flags ...string) (stderr string) {
		t.Helper()
		file := "kind: association\nAll: true\nCanary: 0\nMaxErrors: 100%\nScript: " + script
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "shop.yaml"), []byte(file), 0o600))

		code, stdout, stderr := w.runOutput(t, append([]string{"apply", dir}, flags...)...)
		if code != wantCode {
			t.Fatalf("%s with %q: exit code %d, want %d\n%s%s", script, flags, code, wantCode, stdout, stderr)
		}
		return stderr
	}
	const namesHost = "offline hosts lack its active version: node02"

	release("echo 1", cmdenv.ExitDone)
	testcheck.NoError(t, f.Nodes()[1].Stop(t.Context()))
	w.awaitOfflineHost(t)
	if stderr := release("echo 1", cmdenv.ExitDone); strings.Contains(stderr, namesHost) {
		t.Errorf("got %q, want no note about a host that has the version", stderr)
	}

	release("echo 2", cmdenv.ExitSome)
	if stderr := release("echo 2", cmdenv.ExitSome); !strings.Contains(stderr, namesHost) {
		t.Errorf("the retry printed %q, want %q", stderr, namesHost)
	}

	if stderr := release("echo 3", cmdenv.ExitDone, "--online"); !strings.Contains(stderr, namesHost) {
		t.Errorf("--online printed %q, want %q", stderr, namesHost)
	}
	release("exit 1", cmdenv.ExitSome, "--online")
}

func (w *world) awaitOfflineHost(t *testing.T) {
	t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		if out, _ := w.succeeds(t, "node", "ls", "--status", "ConnectionLost", "-o", "name"); out != "" {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("all hosts are still online, want one offline")
		}
	}
}
