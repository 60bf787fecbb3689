package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// TestRootKeyRemovedDuringRecovery removes the root key file right after it has signed, as if
// its USB drive were unplugged. The recovery must still complete and be reported.
func TestRootKeyRemovedDuringRecovery(t *testing.T) {
	w, f := startFleet(t, 1, 1)
	if err := f.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	stick := f.RootKeyFile()
	before, err := identity.ReadRootKeyFile(stick)
	if err != nil {
		t.Fatal(err)
	}
	w.Now = func() time.Time { // Now is called between signing and completion
		if file, err := identity.ReadRootKeyFile(stick); err == nil && file.LastTrust > before.LastTrust {
			if err := os.Remove(stick); err != nil {
				t.Error(err)
			}
		}
		return time.Now()
	}
	code := w.run(t, "quorum", "recover", "--yes", "--root-key", stick, "--data-dir", filepath.Join(filepath.Dir(stick), "node01"))
	if code != cmdenv.ExitDone || !strings.Contains(w.stdout.String(), "is now the only voter, in epoch ") || !strings.Contains(w.stderr.String(), "the change succeeded, but") {
		t.Errorf("exit %d\n%s%s", code, w.stdout.String(), w.stderr.String())
	}
	if _, err := os.Stat(stick); err == nil {
		t.Error("the root key file was not removed, so the test proves nothing")
	}
}

// TestEligibleHostIsGone adds a voter while a host left eligible by an earlier call is
// offline. The error must name that host and suggest a command.
func TestEligibleHostIsGone(t *testing.T) {
	testcheck.Long(t)
	// With short timeouts, a busy machine can depose the leader while voters are added.
	w, f := startFleet(t, 4, 1, func(o *devfleet.Options) { o.Timing = &node.Timing{Heartbeat: 2 * time.Second, Crowded: true} })
	add := func(name string) int {
		return w.run(t, "quorum", "add", name, "--yes", "--root-key", f.RootKeyFile())
	}
	if code := add("node02"); code != cmdenv.ExitDone {
		t.Fatalf("exit %d: %s", code, w.stderr.String())
	}
	if err := f.Nodes()[1].Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if code := add("node03"); code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), "fleet quorum remove node02") {
		t.Fatalf("exit %d: %s", code, w.stderr.String())
	}
	if code := w.run(t, "quorum", "remove", "node02"); code != cmdenv.ExitDone {
		t.Fatalf("exit %d: %s", code, w.stderr.String())
	}
	if code := w.run(t, "quorum", "add", "node03", "node04", "--yes", "--root-key", f.RootKeyFile()); code != cmdenv.ExitDone {
		t.Errorf("exit %d: %s", code, w.stderr.String())
	}
}
