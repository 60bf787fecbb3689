package fapolicyd

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// testHost has a running daemon, which loads the trust file when it is told to.
// scripts/lab: TestSystemHardened uses the real one.
type testHost struct {
	Host
	t        *testing.T
	database string
	reloads  int
}

func newHost(t *testing.T, trust string) *testHost {
	h := &testHost{t: t}
	h.Host = Host{Root: t.TempDir(), Run: h.run}
	h.write(configFile, "# trust = file\ntrust = "+trust+"\n")
	h.write(pidFile, "7\n")
	h.write("/proc/7/comm", "fapolicyd\n")
	h.write("/usr/bin/fleet", "one")
	return h
}

func (h *testHost) write(path, text string) {
	testcheck.NoError(h.t, os.MkdirAll(filepath.Dir(h.Root+path), 0o755))
	testcheck.NoError(h.t, os.WriteFile(h.Root+path, []byte(text), 0o600))
}

func (h *testHost) run(_ context.Context, args ...string) ([]byte, error) {
	if slices.Contains(args, "--update") {
		file, _ := os.ReadFile(h.Root + TrustFile)
		h.database = strings.ReplaceAll(string(file), "/usr", "filedb /usr")
		h.reloads++
	}
	return []byte(h.database), nil
}

func TestTrustFollowsTheBinary(t *testing.T) {
	h := newHost(t, "rpmdb,file")
	for i, c := range []struct {
		binary  string
		reloads int
	}{{"one", 1}, {"one", 1}, {"two", 2}} {
		h.write("/usr/bin/fleet", c.binary)
		testcheck.NoError(t, h.Trust(t.Context(), "/usr/bin/fleet", "/usr/bin/fleet.absent"))
		_, entries, _ := strings.Cut(h.database, "\n")
		if want := "filedb /usr/bin/fleet 3 " + fleet.Sum([]byte(c.binary)).String() + "\n"; entries != want || h.reloads != c.reloads {
			t.Errorf("step %d: got %q after %d reloads, want %q after %d", i, entries, h.reloads, want, c.reloads)
		}
	}

	testcheck.NoError(t, h.Distrust(t.Context()))
	testcheck.NoError(t, h.Distrust(t.Context()))
	if h.HasTrustFile() || h.database != "" {
		t.Errorf("fleet is still trusted: %q", h.database)
	}
}

// With Debian's default, the daemon would never load the file, so Trust must not wait for that.
func TestDaemonThatIgnoresTrustFiles(t *testing.T) {
	h := newHost(t, "debdb")
	testcheck.NoError(t, h.Trust(t.Context(), "/usr/bin/fleet"))
	if h.reloads != 0 || !h.HasTrustFile() || !strings.Contains(h.Remedy(), `append ",file"`) {
		t.Errorf("got %d reloads and the remedy %q", h.reloads, h.Remedy())
	}
}

func TestStalePIDFile(t *testing.T) {
	h := newHost(t, "file")
	h.write("/proc/7/comm", "sshd\n")
	if h.Running() {
		t.Error("another process counts as fapolicyd")
	}
}
