package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
)

// A role with one account uses it without being told. The owners of the files are the witness.
func TestOnlyAccountIsTheDefault(t *testing.T) {
	const withShell = `$3 > 0 && $7 ~ /\/(ba)?sh$/ { print $1; exit }`
	found, _ := exec.CommandContext(t.Context(), "awk", "-F:", withShell, "/etc/passwd").Output()
	account := strings.TrimSpace(string(found))
	if os.Geteuid() != 0 || account == "" {
		t.Skip("needs root, and another account with a shell")
	}

	dir := shortDir(t)
	testcheck.NoError(t, os.Chmod(dir, 0o777))
	w, _ := startFleet(t, 2, 1, func(o *devfleet.Options) {
		testcheck.NoError(t, os.Chmod(filepath.Dir(o.Dir), 0o711))
		o.Home = dir
	})
	one, two := filepath.Join(dir, "one.key"), filepath.Join(dir, "two.key")
	w.succeeds(t, "role", "put", "one", "--may", "SendCommand", "--account", account)
	w.succeeds(t, "role", "put", "two", "--may", "SendCommand", "--account", account, "--account", "nobody")
	w.succeeds(t, "operator", "add", "one", "--role", "one", "--new", one)
	w.succeeds(t, "operator", "add", "two", "--role", "two", "--new", two)
	source := filepath.Join(dir, "source")
	testcheck.NoError(t, os.WriteFile(source, []byte("x"), 0o644))

	w.succeeds(t, "run", "node02", "--credential", one, "--", "touch", dir+"/run")
	w.succeeds(t, "exec", "node02", "--credential", one, "--", "touch", dir+"/exec")
	w.succeeds(t, "cp", "--credential", one, source, "node02:"+dir+"/cp")

	for _, name := range []string{"run", "exec", "cp"} {
		owner, err := exec.CommandContext(t.Context(), "stat", "-c", "%U", filepath.Join(dir, name)).Output()
		if strings.TrimSpace(string(owner)) != account {
			t.Errorf("the file of fleet %s belongs to %q (%v), want %s", name, owner, err, account)
		}
	}

	// With a choice, fleet does not guess.
	w.check(t, 4, `^$`, `use --user \S+ or --user `, "run", "node02", "--credential", two, "--", "true")
}
