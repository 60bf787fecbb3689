package upgradecheck

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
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
		allowsAnyTarget := func(rule fleet.AccessRule) bool { return slices.ContainsFunc(rule.Documents, limitsOnlyPath) }
		if slices.ContainsFunc(role.Rules, allowsAnyTarget) {
			r.Changes = append(r.Changes, Stop{
				Type:   "role",
				Name:   d.Name,
				Reason: "it limits the Path of Fleet-File but allows any Target, so it could write to any file through a link",
				Remedy: fmt.Sprintf("before you upgrade, remove Target or list its values; see: fleet role show %s", d.Name),
			})
		}
	}
	return nil
}

func limitsOnlyPath(d fleet.DocumentRule) bool {
	targets, allowsTarget := d.Parameters["Target"]
	return d.Name == "Fleet-File" && len(d.Parameters["Path"]) > 0 && allowsTarget && len(targets) == 0
}
