package pkgmanager

import (
	"fmt"
	"strings"
	"testing"
)

func TestLastStep(t *testing.T) {
	for output, want := range map[string]string{
		"Setting up db (2) ...\nInstalling new version of config file /etc/db ...\nRemoving obsolete conffile /etc/x ...\nUpdating certificates\n": "Setting up db",
		"  Upgrading        : db-2-1.noarch   1/2\n": "Upgrading : db-2-1.noarch",
		"  Running scriptlet: db-2-1.noarch   1/2\n": "Running scriptlet: db-2-1.noarch",
		"[3/4] Upgrading db-0:2-1.noarch 100%\n":     "Upgrading db-0:2-1.noarch",
		"( 1/12) Installing: db-2-1.noarch [..\n":    "Installing: db-2-1.noarch",
		"Reading package lists...\n":                 "",
	} {
		same(t, output, LastStep(output), want)
	}
}

// dnf5 before 5.3 cuts its lines at 80 columns. The lines are those of dnf5 5.4.
func TestFailedScriptletsOfDnf5(t *testing.T) {
	for _, reports := range [][]string{
		{"Non-critical error in %posttrans scriptlet: NAME-1:2-1.noarch", "[RPM] %posttrans(NAME-1:2-1.noarch) scriptlet failed, exit status 1"},
		{"Non-critical error in %posttrans scriptlet: NAME-1:2-1.noarch", `[RPM] lua script failed: [string "%posttrans(NAME-1:2-1.noarch)"]:1: no`},
		{"Error in post-transaction scriptlet: NAME-1:2-1.noarch return code 1"}, // dnf5 5.1
	} {
		for length := 1; length < 80; length++ {
			name, output := strings.Repeat("n", length), ">>> Running %posttrans scriptlet: good-0:1-1.noarch\n>>> Error in %postun scriptlet: old-0:1-1.noarch\n"
			for _, line := range reports {
				output += fmt.Sprintf(">>> %-76.76s\n", strings.Replace(line, "NAME", name, 1))
			}
			if got := FailedScriptlets(output); len(got) != 1 || got[0] == "" || !strings.HasPrefix(name+"-2-1.noarch", got[0]) {
				t.Errorf("got %q from\n%s", got, output)
			}
		}
	}
}

func FuzzFailedScriptlets(f *testing.F) {
	f.Add(">>> [RPM] %posttrans(a-1:2-1.noarch) scriptlet fa\nwarning: %post(b-1-1.noarch) scriptlet failed, exit status 1\n")
	f.Fuzz(func(t *testing.T, output string) {
		if labels := FailedScriptlets(output); len(labels) > 0 && !strings.Contains(output, "post") {
			t.Errorf("%q from %q", labels, output)
		}
	})
}
