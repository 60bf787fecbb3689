package node

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/patchreport"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// What the voters' parts need for patching.

// AbsentVoter returns another voter that does not answer or is about to reboot, or "".
func (m *member) AbsentVoter(ctx context.Context) fleet.NodeID {
	for _, id := range m.OtherVoters() {
		if !m.staysUp(ctx, id) {
			return id
		}
	}
	return ""
}

// PatchState asks a host what patching has done to it.
func (m *member) PatchState(ctx context.Context, id fleet.NodeID, req *rpc.PatchStateRequest) (*rpc.PatchStateResponse, error) {
	return rpc.MethodPatchState.Call(ctx, m.rpc, rpc.Agent(id), req)
}

// PatchHarm reads from a host's inventory what patching has done to it.
func (m *member) PatchHarm(ctx context.Context, id fleet.NodeID) (drained, stopped string, err error) {
	return m.facts.PatchHarm(ctx, id)
}

// SetConditions commits the notes that change a condition.
func (m *member) SetConditions(ctx context.Context, notes []entry.Note) error {
	return m.Notes().SetConditions(ctx, notes)
}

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
