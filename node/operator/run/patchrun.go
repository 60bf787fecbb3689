package run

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
	var who fleet.GetCallerIdentityResult
	err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
	if fleet.UnknownOperation.In(err) {
		return false, nil
	}
	return who.FeatureLevel >= entry.PatchRunLevel, err
}

// bindOwnRun makes an installation from Document a patch run of its own. The voters would otherwise
// look for its run in the comment, which a user wrote or a rerun copied.
func (c *Command) bindOwnRun(ctx context.Context, api *client.Client) error {
	req := &c.request
	if req.DocumentName != patchspec.Document {
		return nil // voters accept PatchRun with no other document
	}

	installs := slices.Contains(req.Parameters["Operation"], fleet.PatchInstall)
	hasUserComment := c.document != "" && req.Comment != ""
	if !installs || !hasUserComment || req.PatchRun != nil {
		return nil
	}

	supported, err := SupportsPatchRun(ctx, api)
	if supported {
		req.PatchRun = &ssm.PatchRunPart{}
	}
	return err
}
