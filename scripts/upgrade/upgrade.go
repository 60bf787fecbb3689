// Package upgrade lists fleet's releases and builds their binaries for tests. Its own
// tests run those binaries beside this tree's, on loopback (make test-upgrade).
package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// Last is the newest release.
const Last = "0.3.0"

var commits = map[string]string{
	"0.1.0": "98d06d43ba4abd7876cfe773ca7ac7e14d3cc31c",
	"0.2.0": "143d6b2dad37a55b478ff2afa6501e5199b24ef5",
	"0.3.0": "4abf8fcaa40dc72edeac078cffbee5536bc357ba",
}

// Source unpacks the given paths of a release, or all of it, and returns the directory.
func Source(t testing.TB, release string, paths ...string) string {
	t.Helper()
	commit := commits[release]
	if err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Fatalf("cannot read commit %q of release %s (%v); in a shallow clone, run git fetch --unshallow", commit, release, err)
	}
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	run(t, run(t, "", "git", "rev-parse", "--show-toplevel"), "git", append([]string{"archive", "-o", archive, commit}, paths...)...)
	run(t, dir, "tar", "-xf", archive)
	return dir
}

// Binary builds a release and returns the path. Like the original, it reports its commit as its version.
func Binary(t testing.TB, release string) string {
	t.Helper()
	return Build(t, Source(t, release), commits[release][:8])
}

// building keeps parallel tests from compiling the same packages twice.
var building sync.Mutex

// Build builds the source in dir and returns the binary's path.
func Build(t testing.TB, dir, version string, flags ...string) string {
	t.Helper()
	building.Lock()
	defer building.Unlock()
	binary := filepath.Join(t.TempDir(), "fleet")
	args := []string{"build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version=" + version, "-o", binary}
	run(t, dir, "go", append(args, flags...)...)
	return binary
}

func run(t testing.TB, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}
