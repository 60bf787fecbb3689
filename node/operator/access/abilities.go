package access

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Abilities lists what the caller may do somewhere, and the roles that they may request. It is for
// menus, and enforces nothing. Besides permissions, may has:
//   - "RunScripts", "Patch" and "InstallPackages", for those built-in documents;
//   - "OverrideBaseline", for patching with --only;
//   - "Own", unless the caller is a lease or login, which cannot own standing work;
//   - "Admin", for a key that has all permissions and no expiry.
func Abilities(ctx context.Context, api *client.Client) (may, requestable []string, _ error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, nil, err
	}
	p := policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles})
	isLease := who.Parent != ""

	reads := []string{policy.ReadFleet, policy.ReadHosts, policy.ReadCommands, policy.ReadDocuments, policy.ReadParameters}
	may = slices.DeleteFunc(append(Grantable(), reads...), func(operation string) bool {
		if !p.Has(operation) {
			return true
		}
		return isLease && policy.DeniedToLeases(operation, who.Login != nil)
	})
	if !isLease && who.Login == nil {
		may = append(may, "Own")
	}

	documents := map[string]string{
		"RunScripts":      scriptDocuments[0],
		"Patch":           definition.PatchDocument,
		"InstallPackages": "AWS-ConfigureAWSPackage",
	}
	for ability, name := range documents {
		if p.Allows(policy.Request{Operation: policy.SendCommand, Document: name, Partial: true}) {
			may = append(may, ability)
		}
	}

	only := map[string][]string{"Operation": {"Install"}, "InstallOverrideList": {"*"}}
	if p.Allows(policy.Request{Operation: policy.SendCommand, Document: definition.PatchDocument, Parameters: only, Partial: true}) {
		may = append(may, "OverrideBaseline")
	}
	if slices.Contains(who.May, policy.All) && !isLease && who.Until == 0 {
		may = append(may, "Admin")
	}

	for _, role := range who.Roles {
		if role.Approvers != nil {
			requestable = append(requestable, role.Name)
		}
	}
	slices.Sort(may)
	return may, requestable, nil
}
