//go:build upgrade || (lab && linux)

package lab_test

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// previousFile names the commit of the version before: the last release's, or
// while there is none, one that was chosen.
const previousFile = "../upgrade/previous"

// previous builds the version before.
func previous(t *testing.T, root, to string) {
	t.Helper()
	b, err := os.ReadFile(previousFile)
	check(t, err)
	var commit string
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			commit = line
		}
	}
	if err := exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Skipf("the commit %s of the version before is not in this repository: git fetch --unshallow", commit)
	}
	src := t.TempDir()
	archive := exec.Command("git", "-C", root, "archive", "--format=tar", commit)
	tar, err := archive.Output()
	check(t, err)
	unpack := exec.Command("tar", "-x", "-C", src)
	unpack.Stdin = bytes.NewReader(tar)
	if out, err := unpack.CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v\n%s", err, out)
	}
	build(t, src, to, "previous")
	t.Logf("the version before is %s", commit)
}

func build(t *testing.T, src, to, version string, flags ...string) {
	t.Helper()
	flags = append(flags, "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version="+version, "-o", to, ".")
	cmd := exec.Command("go", append([]string{"build"}, flags...)...)
	cmd.Dir, cmd.Env = src, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", version, err, out)
	}
}
