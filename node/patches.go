package node

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
)

// This file provides patch data to the components that run on voters.

func (h quorumHalf) referenceVersions(ctx context.Context, hosts []*fleet.Node) ([]string, error) {
	views := operator.Map(hosts, func(n *fleet.Node) fleet.NodeView {
		return fleet.NodeView{InstanceId: n.ID, Name: n.Name, Labels: n.Labels}
	})
	return patching.NewSet(views, h.Now()).Versions(ctx, h.api.ComplianceReader())
}

func (h quorumHalf) patchReport(ctx context.Context, owner *fleet.Operator, run string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	report, err := patchreport.Read(ctx, h.api.Reader(owner), fleet.DescribePatchRunsRequest{RunId: run}, h.Now())
	if err != nil {
		return "", err
	}
	return report.Text(), nil
}
