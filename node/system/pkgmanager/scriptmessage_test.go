package pkgmanager

import (
	"strings"
	"testing"
)

// The message of db's script is found in the output of each package manager, and is short and printable.
func TestScriptMessage(t *testing.T) {
	const dpkgError = "dpkg: error processing package db:amd64 (--configure):\n" +
		" installed db:amd64 package post-installation script subprocess returned error exit status 1\n"

	for name, test := range map[string]struct{ output, want string }{
		"the last lines":     {"Setting up db:amd64 (2) ...\n1\n2\n\n3\n4\n" + dpkgError, "2; 3; 4"},
		"control characters": {"Setting up db:amd64 (2) ...\n\x1b[2Jno\x00\n" + dpkgError, `\x1b[2Jno\x00`},
		"a long line":        {strings.Repeat("x", 999) + "\n" + dpkgError, strings.Repeat("x", maxMessageLine-3) + "…"},
		"another package":    {"no\nwarning: %post(db-tools-2-1.noarch) scriptlet failed, exit status 1\n", ""},
		"preinst": {
			"Preparing to unpack .../db_2_all.deb ...\nno\ndpkg: error processing archive db_2_all.deb (--unpack):\n" +
				" new db package pre-installation script subprocess returned error exit status 1\n", "no",
		},
		"dnf5": {
			">>> Running %post scriptlet: db-0:2-1.noarch\n>>> Non-critical error in %post scriptlet: db-0:2-1.noarch\n" +
				">>> Scriptlet output:\n>>> no\n>>> \n>>> [RPM] %post(db-2-1.noarch) scriptlet failed, exit status 1\n", "no",
		},
	} {
		same(t, name, ScriptMessage(test.output, "db"), test.want)
	}
}
