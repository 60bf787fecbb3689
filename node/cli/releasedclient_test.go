package cli

import (
	"bytes"
	"path/filepath"
	"testing"

	"fleet/scripts/upgrade"
)

// TestReleasedClientPatches has the binary of release 0.4.0 drive the patch runs of the script
// patch-canaries, against voters and hosts of this tree.
func TestReleasedClientPatches(t *testing.T) {
	if !*runReleased {
		t.Skip("pass -released to build and run the released client")
	}
	t.Cleanup(upgrade.RemoveBinaries)
	binary := upgrade.Binary(t, "0.4.0")

	const name = "patch-canaries.txtar"
	script := readScript(t, filepath.Join(scriptDir, name))
	install := []byte(" fleet patch install ")
	if !bytes.Contains(script.Comment, install) {
		t.Fatalf("%s does not contain %q", name, install)
	}
	script.Comment = bytes.ReplaceAll(script.Comment, install, []byte(" '"+binary+"' patch install "))

	file := filepath.Join(t.TempDir(), name)
	writeScript(t, file, script)
	runScripts(t, []string{file})
}
