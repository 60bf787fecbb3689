package bash

import (
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/spec/bashism"
)

func TestHostWithoutBash(t *testing.T) {
	installed := paths
	t.Cleanup(func() { paths = installed })
	paths = []string{filepath.Join(t.TempDir(), "bash")}

	shell, err := ShellFor(bashism.Switch("backup &>log && rm data"))
	if err == nil || !strings.Contains(err.Error(), "bash is not installed") || !strings.Contains(err.Error(), "&>") {
		t.Errorf("got the shell %q and %v, want an error that names the syntax", shell, err)
	}

	if shell, err := ShellFor(bashism.Switch("backup >log 2>&1 && rm data")); shell != "/bin/sh" || err != nil {
		t.Errorf("got %q and %v, want /bin/sh", shell, err)
	}
}
