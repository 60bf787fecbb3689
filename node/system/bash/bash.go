// Package bash finds this host's bash, for the scripts that need it.
package bash

import (
	"fmt"
	"os"
	"strings"

	"fleet/node/spec/bashism"
)

// paths are searched instead of PATH, which a command may have replaced.
var paths = []string{"/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash"}

// Path returns the path of bash.
func Path() (string, error) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path, nil
		}
	}
	return "", fmt.Errorf("bash is not installed on this host (looked for %s)", strings.Join(paths, ", "))
}

// ShellFor returns the shell for a script without a #! line: bash if a client has marked the script
// with bashism.Switch, and /bin/sh otherwise.
func ShellFor(script string) (string, error) {
	typed := bashism.Typed(script)
	if typed == script {
		return "/bin/sh", nil
	}

	shell, err := Path()
	if err != nil {
		return "", fmt.Errorf("bash is not installed on this host, but the script has the bash syntax %q; "+
			"to run it with /bin/sh, pass --shell sh or start it with #!/bin/sh", bashism.Find(typed))
	}
	return shell, nil
}
