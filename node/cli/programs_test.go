package cli

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/lib/testcheck"
)

// TestGoPrograms builds and runs the example in the manual.
func TestGoPrograms(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 1, 1)
	w.check(t, cmdenv.ExitDone, "", "", "node", "label", "node01", "role=web")
	credential := w.vars["FLEET_CREDENTIAL"]
	w.check(t, cmdenv.ExitDone, "", "", "login", "--key-file", credential)
	bin := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", bin, "../operator/example").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(bin, "example"))
	cmd.Env = []string{"FLEET_CREDENTIAL=" + credential, "HOME=" + w.Home}
	const want = `^node01: Success\n.+\n$`
	if out, err := cmd.CombinedOutput(); err != nil || !regexp.MustCompile(want).Match(out) {
		t.Errorf("got %v and output %q, want %s", err, out, want)
	}
	example, _ := os.ReadFile("../operator/example/main.go")
	if page, err := os.ReadFile("../../docs/reference/go-library.md"); err != nil || !bytes.Contains(page, example) {
		t.Errorf("go-library.md does not show the example: %v", err)
	}
}
