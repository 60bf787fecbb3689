package access

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// Abilities lists what the caller may do somewhere, and the roles that they may request. It is for
// menus, and enforces nothing. Besides permissions, may has:
//   - "RunScripts", "Patch", "Reboot", "ScanHardening" and "InstallPackages", for those built-in documents;
//   - "OverrideBaseline", for patching with --only;
//   - "Own", for owning scheduled work such as windows, which a temporary lease or login cannot do;
//   - "Admin", for a key that has all permissions and no expiry.
func Abilities(ctx context.Context, api *client.Client) (may, requestable []string, _ error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return nil, nil, err
	}
	permissions := policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles})
	isLease := who.Parent != ""
	isLogin := who.Login != nil

	reads := []string{policy.ReadFleet, policy.ReadHosts, policy.ReadCommands, policy.ReadDocuments, policy.ReadParameters}
	may = []string{}
	for _, operation := range slices.Concat(Grantable(), reads) {
		deniedAsLease := isLease && policy.DeniedToLeases(operation, isLogin)
		if permissions.Has(operation) && !deniedAsLease {
			may = append(may, operation)
		}
	}

	may = append(may, documentAbilities(permissions)...)
	if !isLease && !isLogin {
		may = append(may, "Own")
	}
	neverExpires := !isLease && who.Until == 0
	if slices.Contains(who.May, policy.All) && neverExpires {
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

// documentAbilities returns the abilities that consist of running a built-in document. The requests
// are Partial, so a permission counts even if it is limited to some hosts or accounts.
func documentAbilities(permissions *policy.Permissions) (abilities []string) {
	documents := map[string]string{
		"RunScripts":      scriptDocuments[0], // Fleet-RunShellScript
		"Patch":           definition.PatchDocument,
		"Reboot":          document.Reboot,
		"ScanHardening":   document.HardeningScan,
		"InstallPackages": "AWS-ConfigureAWSPackage",
	}
	for ability, name := range documents {
		if permissions.Allows(policy.Request{Operation: policy.SendCommand, Document: name, Partial: true}) {
			abilities = append(abilities, ability)
		}
	}

	installAnyUpdate := policy.Request{
		Operation:  policy.SendCommand,
		Document:   definition.PatchDocument,
		Parameters: map[string][]string{"Operation": {"Install"}, "InstallOverrideList": {"*"}},
		Partial:    true,
	}
	if permissions.Allows(installAnyUpdate) {
		abilities = append(abilities, "OverrideBaseline")
	}
	return abilities
}
