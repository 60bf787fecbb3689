//go:build upgrade

package upgrade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// exampleDir holds the example of docs/reference/go-library.md.
const exampleDir = "node/operator/example"

// TestReleasedExample compiles the library example of the last release against this tree, and runs
// it against a fleet of this tree. The example runs "uname -r" on the hosts labeled role=web.
func TestReleasedExample(t *testing.T) {
	t.Parallel()
	program := buildExample(t)

	w := newWorld(t, map[string]string{"previous": thisBinary(t)})
	w.mustFleet("previous", "node", "label", "h[3-4]", "role=web")
	w.mustFleet("previous", "login", "--key-file", w.path("credential"))

	// The results are printed as they arrive, so either host can be first.
	kernel := run(t, "", "uname", "-r")
	h3 := "h3: Success\n" + kernel + "\n"
	h4 := "h4: Success\n" + kernel + "\n"
	want := []string{h3 + h4, h4 + h3}

	cmd := exec.CommandContext(t.Context(), program)
	cmd.Env = []string{"HOME=" + w.dir}
	out, err := cmd.CombinedOutput()
	if err != nil || !slices.Contains(want, string(out)) {
		t.Errorf("got %q, %v; want one of %q", out, err, want)
	}
}

// buildExample builds the example in a module outside this tree, which it sets up as the manual
// describes. It returns the program.
func buildExample(t *testing.T) string {
	t.Helper()
	module := filepath.Join(Source(t, Last, exampleDir+"/main.go"), exampleDir)
	program := filepath.Join(t.TempDir(), "example")

	tree, err := filepath.Abs(treeRoot)
	check(t, err)
	goMod := fmt.Sprintf("module example\n\nrequire fleet v0.0.0\n\nreplace fleet => %q\n", tree)
	check(t, os.WriteFile(filepath.Join(module, "go.mod"), []byte(goMod), 0o600))

	// With this tree's checksums, "go mod tidy" does not need the checksum database.
	goSum, err := os.ReadFile(filepath.Join(tree, "go.sum"))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(module, "go.sum"), goSum, 0o600))

	run(t, module, "go", "mod", "tidy")

	// The build cache keys a replaced module by its version, so half of this tree would be compiled
	// again. In a workspace, the example uses the packages that the other builds have compiled.
	run(t, module, "go", "work", "init", ".", tree)
	run(t, module, "go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w", "-o", program, ".")
	return program
}
