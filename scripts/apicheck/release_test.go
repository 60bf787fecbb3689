//go:build upgrade

package apicheck

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/scripts/upgrade"
)

const treeRoot = "../.."

var release = flag.String("release", upgrade.Last, "the release to compare this tree with")

// A program that uses the library of the last release must compile with this tree.
func TestReleasedLibrary(t *testing.T) {
	released := upgrade.Source(t, *release)

	breaks, err := Breaks(released, treeRoot)
	if err != nil {
		t.Fatal(err)
	}

	for _, change := range breaks {
		t.Errorf("incompatible with release %s: %s", *release, change)
	}
}

// Release 0.5.0 moved types without leaving aliases, so the comparison with it does not protect those
// that were added since. A program that names them compiles with 0.4.0, and must do so with this tree.
func TestReleasedNamesOf040(t *testing.T) {
	const program = "testdata/release040"
	released := upgrade.Source(t, "0.4.0")
	testcheck.NoError(t, os.CopyFS(filepath.Join(released, "scripts/apicheck", program), os.DirFS(program)))

	for name, dir := range map[string]string{"release 0.4.0": released, "this tree": treeRoot} {
		build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "./scripts/apicheck/"+program)
		build.Dir = dir

		if out, err := build.CombinedOutput(); err != nil {
			t.Errorf("the program does not compile with %s: %v\n%s", name, err, out)
		}
	}
}
