package sessions

import (
	"context"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/node/trust/ops"
)

// RecordAllCommand records the sessions on every host.
const RecordAllCommand = "fleet session recording put everywhere --all --new-key auditor.key"

// UnrecordedHosts returns the names of the hosts that no recording policy covers. It fails for a caller
// who may see only some hosts, unless a policy covers all.
func UnrecordedHosts(ctx context.Context, api *client.Client) (names []string, _ error) {
	policies, err := RecordingPolicies(ctx, api)
	if err != nil || slices.ContainsFunc(policies, func(p *RecordingPolicy) bool { return p.All }) {
		return nil, err
	}

	var caller fleet.GetCallerIdentityResult
	if err := ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &caller); err != nil {
		return nil, err
	}
	may := policy.Of(&fleet.Operator{Name: caller.Operator, May: caller.May, Held: caller.Roles})
	if !may.Allows(policy.Request{Operation: policy.ReadFleet}) {
		return nil, fleet.Errorf(fleet.Denied, "checking which hosts are recorded requires Read without limits")
	}

	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		covers := func(p *RecordingPolicy) bool { return recording.Covers(&p.RecordingPolicy, n.Labels) }
		if !slices.ContainsFunc(policies, covers) {
			names = append(names, n.Name)
		}
	}
	return names, nil
}
