// Package upgrade lists fleet's releases and builds their binaries for tests. Its own
// tests run those binaries beside this tree's, on loopback (make test-upgrade).
package upgrade

import (
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// Last is the newest release.
const Last = "0.6.0"

// A pin describes a release.
type pin struct {
	commit  string
	reports string // its version in "fleet version"; before 0.4.0, that is a commit
	level   uint32 // the highest feature level that it supports
}

var releases = map[string]pin{
	"0.1.0": {commit: "98d06d43ba4abd7876cfe773ca7ac7e14d3cc31c", reports: "98d06d43", level: 3},
	"0.2.0": {commit: "143d6b2dad37a55b478ff2afa6501e5199b24ef5", reports: "143d6b2d", level: 4},
	"0.3.0": {commit: "4abf8fcaa40dc72edeac078cffbee5536bc357ba", reports: "4abf8fca", level: 5},
	"0.4.0": {commit: "a510006bbed695c1a7d67ffe7b612c3641db23b4", reports: "0.4.0", level: 6},
	"0.5.0": {commit: "524636aa170bc2f4aa5d5b1d2c68b64a36dead76", reports: "0.5.0", level: 7},
	"0.6.0": {commit: "174bd420597c6a3f554f60a81ee04202141cfdbe", reports: "0.6.0", level: 8},
}

// Source unpacks the given paths of a release, or all of it, and returns the directory.
// It fails the test if the release lacks one of the paths.
func Source(t testing.TB, release string, paths ...string) string {
	t.Helper()
	commit := releases[release].commit
	if err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Fatalf("cannot read commit %q of release %s (%v); in a shallow clone, run git fetch --unshallow", commit, release, err)
	}

	root := run(t, "", "git", "rev-parse", "--show-toplevel")
	archive := filepath.Join(t.TempDir(), "source.tar")
	run(t, root, "git", append([]string{"archive", "-o", archive, commit}, paths...)...)

	dir := t.TempDir()
	run(t, dir, "tar", "-xf", archive)
	return dir
}

// Binary builds a release and returns the path. It reports the same version as the original.
//
// All tests of a process share the file, so they must not change it. Call RemoveBinaries in TestMain.
func Binary(t testing.TB, release string) string {
	t.Helper()
	return buildOnce(t, release, func(binary string) {
		compile(t, Source(t, release), releases[release].reports, binary)
	})
}

// built holds the binaries of this process.
var built struct {
	// The lock is held during a build, so that parallel tests do not compile the same packages twice.
	sync.Mutex
	dir string
}

// buildOnce returns the path of the binary with this name. If no test has built it yet,
// it calls build with that path.
func buildOnce(t testing.TB, name string, build func(binary string)) string {
	t.Helper()
	built.Lock()
	defer built.Unlock()

	// t.TempDir would be removed while other tests still use the binary.
	if built.dir == "" {
		dir, err := os.MkdirTemp("", "fleet-binaries")
		if err != nil {
			t.Fatal(err)
		}
		built.dir = dir
	}

	binary := filepath.Join(built.dir, name, "fleet")
	if _, err := os.Stat(binary); err != nil {
		build(binary)
	}
	return binary
}

// RemoveBinaries deletes the binaries that this process has built.
func RemoveBinaries() {
	built.Lock()
	defer built.Unlock()

	_ = os.RemoveAll(built.dir) //nolint:errcheck // the tests have ended, and these are temporary files
	built.dir = ""
}

// compile builds the source in dir into a binary that reports the given version.
func compile(t testing.TB, dir, reports, binary string, flags ...string) {
	t.Helper()
	args := []string{toolchainFor(t, dir), "go", "build", "-trimpath", "-buildvcs=false", "-tags=urfave_cli_no_docs",
		"-ldflags", "-s -w -X main.version=" + reports, "-o", binary}
	run(t, dir, "env", append(args, flags...)...)
}

// toolchainFor returns the setting that selects the Go release of the go.mod in dir. The standard library's
// behavior and error texts are part of what a released binary stores.
func toolchainFor(t testing.TB, dir string) string {
	t.Helper()
	wanted := "go" + run(t, dir, "go", "list", "-m", "-f", "{{.GoVersion}}")
	if version.Lang(wanted) == version.Lang(runtime.Version()) {
		return "GOTOOLCHAIN=local"
	}
	return "GOTOOLCHAIN=" + wanted
}

func run(t testing.TB, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")

	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}
