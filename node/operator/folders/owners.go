package folders

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/folder"
	"fleet/node/trust/ops"
)

// CheckOwners fails if the plan would make a lease the owner of an association or window. The voters
// deny that too, but cannot name the files to edit.
func (p *Plan) CheckOwners(ctx context.Context, api *client.Client) error {
	var files []string
	for _, c := range p.Changes {
		takesOwner := c.Type == fleet.AssociationType || c.Type == fleet.WindowType
		if !takesOwner || c.Change == Remove || c.Pause { // a pause may need no new version
			continue
		}
		if c.Item.Attributes[fleet.OwnerAttribute] == "" {
			files = append(files, c.Item.File)
		}
	}
	if len(files) == 0 {
		return nil
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return err
	}
	if caller.Parent == "" {
		return nil
	}
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "lease %q cannot own an object that outlives it", caller.Operator).
		WithHint(`add "Owner: SERVICE-ACCOUNT" to %s; the lease needs ActAs and that account's permissions`, folder.Sample(files))
}
