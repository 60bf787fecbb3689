package run

// A patch run groups the commands of one patch operation, such as that for the canaries and that for
// the other hosts. A command names its run in the field PatchRun. Without that field, which older
// voters do not accept, the voters look for the run in the command's comment.

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// SupportsPatchRun reports whether the voters accept Options.PatchRun.
func SupportsPatchRun(ctx context.Context, api *client.Client) (bool, error) {
	return hasFeatureLevel(ctx, api, entry.Level7)
}

func hasFeatureLevel(ctx context.Context, api *client.Client, level uint32) (bool, error) {
	var who fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
	if fleet.UnknownOperation.In(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return who.FeatureLevel >= level, nil
}

// bindOwnRun makes an installation a patch run of its own, if the user runs the patch document
// directly. Its comment was then written by the user or copied by a rerun, and must not be mistaken
// for a reference to another run.
func (c *Command) bindOwnRun(ctx context.Context, api *client.Client) error {
	req := &c.request
	if req.DocumentName != patchspec.Document {
		return nil // voters accept PatchRun with no other document
	}

	installs := slices.Contains(req.Parameters["Operation"], fleet.PatchInstall)
	runsDocumentDirectly := c.document != ""
	hasUserComment := runsDocumentDirectly && req.Comment != ""
	if !installs || !hasUserComment || req.PatchRun != nil {
		return nil
	}

	supported, err := SupportsPatchRun(ctx, api)
	if err != nil {
		return err
	}
	if supported {
		req.PatchRun = &ssm.PatchRunPart{} // it names no run, so the command starts a new one
	}
	return nil
}
