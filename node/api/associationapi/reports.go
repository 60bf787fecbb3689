package associationapi

// This file has the results that do not simply come from a host's own report.

import (
	"context"
	"fmt"

	"fleet/node/command/engine"
	"fleet/node/document"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// reports returns the last result of an association on each host. For a runbook, that is the
// result of the run that the last rollout started for the host.
func (e *evidence) reports(ctx context.Context, name string) (map[fleet.NodeID]inventorydb.AssociationReport, error) {
	active := e.active[name]
	if active == nil || active.Association.Runbook == "" {
		return e.hostReports(ctx, name)
	}

	reports := map[fleet.NodeID]inventorydb.AssociationReport{}
	last := e.scope.Store.Rollouts(name).Last
	if last == nil { // the catalog can be newer than the request's view of the state
		return reports, nil
	}

	for id, run := range engine.RunsByHost(e.scope.Store.View, last) {
		report := inventorydb.AssociationReport{
			Version:  last.Version,
			Revision: last.Revision,
			Status:   fleet.SyncInSync,
			Since:    fleet.InstantOf(run.Ended),
			Captured: fleet.InstantOf(run.Ended),
		}

		// The run's own reason can quote values that the caller may not read.
		switch {
		case run.Tolerated:
			report.Status, report.Tolerated = fleet.SyncFailed, true
			report.Reason = fmt.Sprintf("run %.8s of the runbook is incomplete", run.ID)
		case !run.Passed():
			report.Status = fleet.SyncFailed
			report.Reason = fmt.Sprintf("run %.8s of the runbook did not succeed", run.ID)
		}
		reports[id] = report
	}
	return reports, nil
}

// hostReports returns the hosts' own reports, without the output that the caller may not read.
func (e *evidence) hostReports(ctx context.Context, name string) (map[fleet.NodeID]inventorydb.AssociationReport, error) {
	reports, err := e.inventoryDB.AssociationReports(ctx, name)
	for id, report := range reports {
		report.Reason, report.Changes = e.scope.RunTexts(name, id, report)
		reports[id] = report
	}
	return reports, err
}

// onlyUpdatesSSMAgent reports whether an association that follows SSM runs AWS-UpdateSSMAgent. Hosts
// skip that document and report no result, where SSM reports success if there is nothing to update.
func onlyUpdatesSSMAgent(a *fleet.Association) bool {
	name, _ := fleet.CutSelector(document.NameOf(a.Document))
	return association.FollowsSSM(a) && name == "AWS-UpdateSSMAgent"
}
