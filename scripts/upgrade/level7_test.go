//go:build upgrade

package upgrade

// The steps that involve feature level 7.

import (
	"fmt"
	"strings"
)

// sendPatchRun sends h4 an installation with a comment, to which this tree's client adds the field
// PatchRun from feature level 7. The host rejects the list of patches, so it installs nothing.
func (w *world) sendPatchRun() {
	w.t.Helper()
	out, err := w.fleet("this", "run", "h4", "--document", "AWS-RunPatchBaseline", "--comment", "own run", "--yes",
		"Operation=Install", "RebootOption=NoReboot", "InstallOverrideList=invalid://")
	if got := fmt.Sprintf("%s%v", out, err); !strings.Contains(got, "URLs are not supported") {
		w.t.Errorf("the installation did not reach the host: %s", got)
	}
}
