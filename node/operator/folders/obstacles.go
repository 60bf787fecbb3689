package folders

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

// Obstacles warns about the changes that Apply would fail on: those outside the caller's
// roles, and removals of roles that are held.
func (r *Plan) Obstacles(ctx context.Context, api *client.Client) (warnings []fleet.Warning) {
	removesRole := func(f Change) bool { return f.Type == fleet.RoleType && f.Change == Remove }
	var holders map[string][]string
	caller, err := targets.AccessOf(ctx, api)
	if err == nil && slices.ContainsFunc(r.Changes, removesRole) {
		holders, err = access.RoleHolders(ctx, api)
	}
	if err != nil {
		warnings = append(warnings, fleet.Warning{Message: "cannot check whether apply would succeed: " + err.Error()})
	}

	for _, f := range r.Changes {
		fails := fmt.Sprintf("apply would fail on %s %s: ", definitions.TypeName(f.Type), f.Name)
		if err := checkPermitted(caller, f); err != nil {
			warnings = append(warnings, fleet.Warning{Message: fails + err.Error(), Remedy: "see what your roles allow with: fleet whoami"})
		} else if held := holders[f.Name]; removesRole(f) && len(held) > 0 {
			warnings = append(warnings, fleet.Warning{
				Message: fails + "it is held by " + folder.Sample(held),
				Remedy:  "keep it in the folder, or first remove it from its holders",
			})
		}
	}
	return warnings
}

// checkPermitted fails if a change is outside the caller's roles.
func checkPermitted(caller *targets.Access, change Change) error {
	switch {
	case change.Type != folder.Labels:
		return caller.Check(policy.Request{Operation: "Define" + change.Type, Name: change.Name}, nil)
	case change.Change == Remove:
		return caller.Check(policy.Request{Operation: policy.RemoveTags}, &change.Labels.host)
	default:
		return caller.Check(policy.Request{Operation: policy.AddTags}, &change.Labels.host)
	}
}
