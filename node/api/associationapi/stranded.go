package associationapi

// A host is drained if an association's before script has taken it out of service, and the after script
// has failed. It is stranded if no run is due that could return it, as when only a failed version selects
// it. It then still reports on that association, but without a revision.

import (
	"context"
	"fmt"

	"fleet/node/api/scope"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/storedreason"
)

func isDrained(r inventorydb.AssociationReport) bool { return storedreason.IsDrained(r.Reason) }

func isStranded(r inventorydb.AssociationReport) bool { return r.Revision == "" && isDrained(r) }

// markStranded sets the status of a stranded host. That does not change while the host is offline.
func markStranded(host *fleet.AssociationHost, r inventorydb.AssociationReport) {
	host.Stranded = true
	host.Status = fleet.SyncFailed
	host.Reason = fmt.Sprintf("%s; %s", r.Reason, fleet.ReleaseAdvice(host.Name, host.Host))
}

// DrainedHosts returns the hosts that the caller may read, and that an association has left drained.
func (h *Handlers) DrainedHosts(ctx context.Context, sc *scope.Scope, association string) (drained []*fleet.Node, _ error) {
	if h.InventoryDB == nil {
		return nil, nil // this voter stores no inventory
	}
	reports, err := h.InventoryDB.AssociationReports(ctx, association)
	if err != nil {
		return nil, err
	}

	for _, n := range sc.Nodes() {
		if isDrained(reports[n.ID]) {
			drained = append(drained, n)
		}
	}
	return drained, nil
}
