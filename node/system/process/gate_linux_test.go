package process

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestProgramThatWaitsAtGateStartsEarly(t *testing.T) {
	var stdout bytes.Buffer
	spec := script(t, "echo >started; read -r _ <&3 && cat recorded")
	spec.Dir = t.TempDir()
	spec.Stdout = &stdout
	spec.WaitsAtGate = true
	spec.Spawned = func(Identity) error {
		waitFile(t, filepath.Join(spec.Dir, "started"))
		return os.WriteFile(filepath.Join(spec.Dir, "recorded"), []byte("yes"), 0o600)
	}

	exit := run(t, spec)
	if exit.Code != 0 || stdout.String() != "yes" {
		t.Errorf("exit code %d, output %q; want the gate to open after Spawned", exit.Code, &stdout)
	}
}

// A login relies on this exit code to skip a Python that is too old.
func TestProgramThatExitsBeforeGateKeepsItsCode(t *testing.T) {
	spec := script(t, "exit 69")
	spec.WaitsAtGate = true
	spec.Spawned = func(id Identity) error {
		awaitExit(id.PID)
		return nil
	}

	if exit := run(t, spec); exit.Code != 69 {
		t.Errorf("exit code %d, want 69", exit.Code)
	}
}
