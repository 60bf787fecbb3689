package voter

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
	"fleet/node/spec/patchspec"
)

// This file provides patch data to the components that run on voters.

func (v *Voter) referenceVersions(ctx context.Context, hosts []*fleet.Node) ([]string, error) {
	views := operator.Map(hosts, briefView)
	return patching.NewSet(views, v.Now()).Versions(ctx, v.API.ComplianceReader())
}

func briefView(n *fleet.Node) fleet.NodeView {
	return fleet.NodeView{InstanceId: n.ID, Name: n.Name, Labels: n.Labels}
}

// patchStates implements engine.Input.PatchStates.
func (v *Voter) patchStates(
	ctx context.Context, owner *fleet.Operator, hosts []*fleet.Node,
) (map[fleet.NodeID]patchspec.InstanceState, error) {
	set := patching.NewSet(operator.Map(hosts, briefView), v.Now())
	set.Brief = true
	if err := set.Load(ctx, v.API.Reader(owner), patching.MaxAge{}); err != nil {
		return nil, err
	}

	states := map[fleet.NodeID]patchspec.InstanceState{}
	for id, h := range set.Hosts {
		if h.Verdict() != patching.Unknown {
			states[id] = h.InstanceState()
		}
	}
	return states, nil
}

func (v *Voter) patchReport(ctx context.Context, owner *fleet.Operator, run string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	report, err := patchreport.Read(ctx, v.API.Reader(owner), fleet.DescribePatchRunsRequest{RunId: run}, v.Now())
	if err != nil {
		return "", err
	}
	return report.Text(), nil
}
