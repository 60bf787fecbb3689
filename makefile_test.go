//go:build unix

package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestInstallIsNeverStale runs "make install" on a small tree whose binary is a script.
func TestInstallIsNeverStale(t *testing.T) {
	makefile, err := filepath.Abs("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	const (
		old      = "#!/bin/sh\necho old\n"
		compiler = "#!/bin/sh\nprintf '#!/bin/sh\\necho new\\n' >bin/fleet\n"
	)
	for _, c := range []struct{ name, changed, compiler, want string }{
		{"current, without Go", "node/a_test.go", "absent", "echo old"},
		{"stale", "node/a.go", "./compiler", "echo new"},
		{"stale, without Go", "node/a.go", "absent", `run "make build" first`},
		{"file deleted", "node", "./compiler", "echo new"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, name := range []string{"go.mod", "go.sum", "main.go", "gossip/a.go", "raftfsm/a.go", "node/a.go", "node/a_test.go", "compiler", "bin/fleet"} {
				path := filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(map[string]string{"compiler": compiler, "bin/fleet": old}[name]), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			later := time.Now().Add(time.Hour)
			if err := os.Chtimes(filepath.Join(dir, c.changed), later, later); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "make", "-f", makefile, "install", "GO="+c.compiler, "DESTDIR=", "PREFIX=usr")
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()
			installed, _ := os.ReadFile(filepath.Join(dir, "usr/bin/fleet")) // absent if make stopped
			if err != nil && installed == nil {
				installed = out
			}
			if !strings.Contains(string(installed), c.want) {
				t.Errorf("got %q, want %q; make: %v\n%s", installed, c.want, err, out)
			}
		})
	}
}
