//go:build unix

package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// "make packages" checks the version of Go before it builds anything.
func TestPackagesRefuseOutdatedGo(t *testing.T) {
	script := testcheck.ChildInput(t, "scripts/packages.sh")
	testcheck.ChildInput(t, "scripts/packages/check-go.sh")
	compiler := filepath.Join(t.TempDir(), "go")
	testcheck.NoError(t, os.WriteFile(compiler, []byte("#!/bin/sh\necho \"$REPORTED\"\n"), 0o700))

	// A signing key without a repository fails the next check, so an accepted Go builds nothing either.
	const accepted = "packages: SIGNING_KEY signs only repositories"
	for _, c := range []struct{ version, want string }{
		{"go1.26.0", "packages: go1.26.0 has known security flaws"},
		{"go1.26.7", "packages: go1.26.7 has known security flaws"},
		{"go1.27.0", "packages: go1.27.0 has known security flaws"},
		{"go1.27rc1", `packages: "go1.27rc1" is not a stable release`},
		{"go1.27.3", "packages: go1.27.3 has known security flaws; install Go 1.27.4 or later"},
		{"go1.27.4 X:nodwarf5", accepted},
		{"go1.28.0", accepted},
	} {
		cmd := exec.CommandContext(t.Context(), script)
		cmd.Env = append(os.Environ(), "GO="+compiler, "REPORTED="+c.version, "VERSION=1.0.0", "SIGNING_KEY=key", "REPOSITORY=")
		out, _ := cmd.CombinedOutput() // it always fails

		continued := strings.Contains(string(out), accepted)
		if !strings.HasPrefix(string(out), c.want) || continued != strings.HasSuffix(c.want, accepted) {
			t.Errorf("%s: got %q, want only %q", c.version, out, c.want)
		}
	}
}
