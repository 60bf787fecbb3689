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
// roles, and removals of roles that are still assigned.
func (p *Plan) Obstacles(ctx context.Context, api *client.Client) (warnings []fleet.Warning) {
	// A failed lookup is only a warning. The checks below still run with what is known: a nil caller
	// is permitted everything, and a role without known holders can be removed.
	var holdersByRole map[string][]string
	caller, err := targets.AccessOf(ctx, api)
	if err == nil && slices.ContainsFunc(p.Changes, removesRole) {
		holdersByRole, err = access.RoleHolders(ctx, api)
	}
	if err != nil {
		warnings = append(warnings, fleet.Warning{Message: "cannot check whether apply would succeed: " + err.Error()})
	}

	for _, change := range p.Changes {
		prefix := fmt.Sprintf("apply would fail on %s %s: ", definitions.TypeName(change.Type), change.Name)
		if err := checkPermitted(caller, change); err != nil {
			warnings = append(warnings, fleet.Warning{Message: prefix + err.Error(), Remedy: "see what your roles allow with: fleet whoami"})
			continue
		}

		holders := holdersByRole[change.Name]
		if removesRole(change) && len(holders) > 0 {
			warnings = append(warnings, fleet.Warning{
				Message: prefix + "it is held by " + folder.Sample(holders),
				Remedy:  "keep it in the folder, or first remove it from its holders",
			})
		}
	}
	return warnings
}

func removesRole(c Change) bool { return c.Type == fleet.RoleType && c.Change == Remove }

// checkPermitted fails if a change is outside the caller's roles.
func checkPermitted(caller *targets.Access, change Change) error {
	switch {
	case change.Type != folder.Labels: // a definition, which unlike a label belongs to no host
		return caller.Check(policy.Request{Operation: "Define" + change.Type, Name: change.Name}, nil)
	case change.Change == Remove:
		return caller.Check(policy.Request{Operation: policy.RemoveTags}, &change.Labels.host)
	default:
		return caller.Check(policy.Request{Operation: policy.AddTags}, &change.Labels.host)
	}
}
