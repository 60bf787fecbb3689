//go:build upgrade

package upgrade

// The data and the steps that involve feature level 7 and release 0.5.0.

import (
	"fmt"
	"os"
	"strings"
)

// level7Listings are the command lines that print the data of populateLevel7.
var level7Listings = []string{
	"role show people -o json",
	"state show drained --content",
	"backup schedule show keyed -o name",
	"param get /atomic/mode",
	"node ls --label tier=atomic -o name",
}

// populateLevel7 adds what release 0.5.0 introduced, and runs it. It requires populateLevel5.
func (w *world) populateLevel7() {
	// One atomic change stores both files.
	check(w.t, os.Mkdir(w.path("atomic"), 0o700))
	check(w.t, os.WriteFile(w.path("atomic/labels.yaml"), []byte("kind: labels\nhosts:\n  h2: {tier: atomic}\n"), 0o600))
	check(w.t, os.WriteFile(w.path("atomic/app.yaml"), []byte("kind: parameters\nparameters:\n  /atomic/mode: live\n"), 0o600))
	check(w.t, os.Mkdir(w.path("keyed"), 0o700))

	hook := w.path("hook.sh")
	check(w.t, os.WriteFile(hook, []byte("true\n"), 0o600))

	for _, line := range []string{
		"apply " + w.path("atomic"),
		"role put people --may StartSession --account +personal --group adm --label role=web",
		"state put drained --node h2 --schedule once --before " + hook + " --after " + hook + " -- echo drained",
		"backup schedule put keyed --with-keys --directory " + w.path("keyed") + " --recipient " + w.recipient,
	} {
		w.mustFleet("previous", strings.Fields(line)...)
	}
}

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
