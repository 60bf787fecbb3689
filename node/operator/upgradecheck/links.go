package upgradecheck

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/spec/policy"
)

// checkLinkTargets lists the roles whose limit on the path of Fleet-File will no longer hold, because
// hosts write through a link that the role can create at that path.
func checkLinkTargets(ctx context.Context, api *client.Client, r *Report) error {
	stored, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: fleet.RoleType, Contents: true})
	if err != nil {
		return err
	}

	for _, d := range stored.Definitions {
		role, err := policy.Parse(d.Name, d.Bytes())
		if err != nil {
			r.addGap("role "+d.Name, err.Error(), "")
			continue
		}
		if err := access.CheckLinkTargets(role); err != nil {
			r.Blocks = append(r.Blocks, Stop{Type: "role", Name: d.Name, Reason: err.Error(), Remedy: fleet.HintOf(err)})
		}
	}
	return nil
}
