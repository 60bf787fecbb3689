package approvals

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// RequestableRoles returns the caller's roles whose permissions need an approval.
func RequestableRoles(ctx context.Context, api *client.Client) (roles []fleet.HeldRole, _ error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, err
	}
	for _, role := range who.Roles {
		if role.Approvers != nil {
			roles = append(roles, role)
		}
	}
	return roles, nil
}
