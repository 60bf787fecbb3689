package run

// A patch run groups the commands of one patch operation, such as that for the canaries and that for
// the other hosts. A command names its run in the field PatchRun. Without that field, the voters
// look for the run in the command's comment.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// bindOwnRun makes an installation a patch run of its own, if the user runs the patch document
// directly. Its comment was then written by the user or copied by a rerun, and must not be mistaken
// for a reference to another run.
func (c *Command) bindOwnRun() {
	req := &c.request
	if req.DocumentName != patchspec.Document {
		return // voters accept PatchRun with no other document
	}

	installs := slices.Contains(req.Parameters["Operation"], fleet.PatchInstall)
	runsDocumentDirectly := c.document != ""
	hasUserComment := runsDocumentDirectly && req.Comment != ""
	if installs && hasUserComment && req.PatchRun == nil {
		req.PatchRun = &ssm.PatchRunPart{} // it names no run, so the command starts a new one
	}
}
