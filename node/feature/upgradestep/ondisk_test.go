package upgradestep

import (
	"os"
	"path/filepath"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// Only other content counts as a replacement. A package that reinstalls the same binary is harmless.
func TestBinaryOnDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet")
	install := func(content string) {
		testcheck.NoError(t, os.WriteFile(path+".new", []byte(content), 0o755))
		testcheck.NoError(t, os.Rename(path+".new", path))
	}
	install("running")
	onDisk := newBinaryOnDisk(path)
	running := func() (fleet.Digest, error) { return fleet.Sum([]byte("running")), nil }

	steps := []struct {
		name   string
		change func()
		want   bool
	}{
		{"untouched", func() {}, false},
		{"reinstalled", func() { install("running") }, false},
		{"replaced", func() { install("an older one") }, true},
		{"still replaced", func() {}, true},
		{"restored", func() { install("running") }, false},
		{"removed", func() { testcheck.NoError(t, os.Remove(path)) }, true},
	}
	for _, step := range steps {
		step.change()

		if got := onDisk.differsFrom(running); got != step.want {
			t.Errorf("%s: differs = %t, want %t", step.name, got, step.want)
		}
	}
}
