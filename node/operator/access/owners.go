package access

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// MayUsePatchOwner reports whether the voters would let the caller give a window to policy.PatchOwner.
func MayUsePatchOwner(ctx context.Context, api *client.Client) (bool, error) {
	var who fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who); err != nil {
		return false, err
	}

	may := policy.Of(&fleet.Operator{Name: who.Operator, May: who.May, Held: who.Roles})
	if !may.Allows(policy.Request{Operation: policy.ActAs, Name: string(policy.PatchOwner)}) {
		return false, nil
	}
	patching := policy.OfRules(policy.BuiltIn(policy.Patcher).Rules)
	_, lacks := may.Lacks(patching)
	return !lacks, nil
}
