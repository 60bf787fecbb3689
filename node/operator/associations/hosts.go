package associations

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
)

// Detail is an association with its newest content and its status on each host.
type Detail struct {
	fleet.AssociationView
	Content    *fleet.Association      `json:"Content"`
	HostStatus []fleet.AssociationHost `json:"HostStatus"`
}

// Describe returns the details of an association.
func Describe(ctx context.Context, api *client.Client, name string) (*Detail, error) {
	v, err := State(ctx, api, name)
	if err != nil {
		return nil, err
	}
	d := &Detail{AssociationView: *v}
	d.Content, err = contentOf(ctx, api, name, fmt.Sprint(v.Version))
	if err != nil {
		return nil, err
	}
	d.HostStatus, err = api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{Name: name})
	return d, err
}

// OfHost returns the status of each association on a host.
func OfHost(ctx context.Context, api *client.Client, id fleet.NodeID) ([]fleet.AssociationHost, error) {
	return api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{InstanceId: id})
}

// HostRuns asks a host, which must be online, for its recent runs of an association.
func HostRuns(ctx context.Context, api *client.Client, name, nameOrID string) (*fleet.NodeView, *fleet.DescribeAssociationRunsResult, error) {
	v, err := State(ctx, api, name)
	if err != nil {
		return nil, nil, err
	}
	if v.IsRunbook {
		runbook, _ := fleet.CutSelector(v.Document)
		return nil, nil, fleet.Errorf(fleet.NotFound, "association %s runs a runbook, so hosts have no record of its runs", name).
			WithHint("list them with: fleet runbook history %s", runbook)
	}

	host, err := targets.One(ctx, api, nameOrID, true)
	if err != nil {
		return nil, nil, err
	}
	runs, err := api.AssociationRuns(ctx, fleet.DescribeAssociationRunsRequest{Name: name, InstanceId: host.InstanceId})
	return host, runs, err
}

// Group is the hosts that have the same status, reason and changes.
type Group struct {
	Status          fleet.SyncStatus
	Reason, Changes string
	Hosts           []string
}

var worstFirst = []fleet.SyncStatus{fleet.SyncFailed, fleet.SyncUnknown, fleet.SyncDrifted, fleet.SyncCorrected, fleet.SyncInSync}

// CurrentChanges returns what a host's last run changed or would change.
func CurrentChanges(h *fleet.AssociationHost) string {
	if h.Status == fleet.SyncInSync || h.Status == fleet.SyncUnknown { // h.Changes is from an earlier run
		return ""
	}
	return h.Changes
}

// Groups groups hosts, the worst status first.
func Groups(hosts []fleet.AssociationHost) (groups []Group) {
	type groupKey struct {
		status          fleet.SyncStatus
		reason, changes string
	}
	index := map[groupKey]int{}
	for _, h := range hosts {
		key := groupKey{h.Status, h.Reason, CurrentChanges(&h)}
		if _, known := index[key]; !known {
			index[key] = len(groups)
			groups = append(groups, Group{Status: key.status, Reason: key.reason, Changes: key.changes})
		}
		g := &groups[index[key]]
		g.Hosts = append(g.Hosts, cmp.Or(h.Host, string(h.InstanceId)))
	}

	slices.SortStableFunc(groups, func(a, b Group) int {
		return cmp.Or(slices.Index(worstFirst, a.Status)-slices.Index(worstFirst, b.Status), len(b.Hosts)-len(a.Hosts))
	})
	return groups
}

// Compliant reports whether a host is known to be in the desired state.
func Compliant(h *fleet.AssociationHost) bool {
	return h.Status == fleet.SyncInSync || h.Status == fleet.SyncCorrected
}

// Healthy reports whether all hosts are known to be in the desired state, and no change is stuck.
func Healthy(v *fleet.AssociationView) bool {
	allCompliant := v.Hosts.Failed+v.Hosts.Drifted+v.Hosts.Unknown == 0
	stuck := !v.Paused && !Busy(v) && !Passed(v)
	return allCompliant && v.Problem == "" && !stuck
}
