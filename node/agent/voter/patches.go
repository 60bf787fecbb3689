package voter

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
)

// This file provides patch data to the components that run on voters.

func (v *Voter) referenceVersions(ctx context.Context, hosts []*fleet.Node) ([]string, error) {
	views := operator.Map(hosts, func(n *fleet.Node) fleet.NodeView {
		return fleet.NodeView{InstanceId: n.ID, Name: n.Name, Labels: n.Labels}
	})
	return patching.NewSet(views, v.Now()).Versions(ctx, v.API.ComplianceReader())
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
