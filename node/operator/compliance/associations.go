package compliance

// This file presents associations as compliance rules. A host complies if it is in sync with the
// association, or has corrected its drift. Current results come from the voters' status of each
// association, and those of a past day from the history of the inventory.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
)

// Associations returns a Standing for each association that the caller may read, now or on the
// past day at.
func Associations(ctx context.Context, api *client.Client, at string) ([]*Standing, error) {
	return associationStandings(ctx, api, at, "")
}

// AssociationsOf returns the current association results for one host, or for all hosts if
// host is empty.
func AssociationsOf(ctx context.Context, api *client.Client, host fleet.NodeID) ([]*Standing, error) {
	return associationStandings(ctx, api, "", host)
}

// HiddenAssociations returns a note if the caller's roles can hide associations. Such a caller cannot
// tell from the standings that a host complies.
func HiddenAssociations(ctx context.Context, api *client.Client) (notes []string, _ error) {
	access, err := targets.AccessOf(ctx, api)
	if err != nil || !access.HidesAssociations() {
		return nil, err
	}
	return []string{"this omits the associations outside your roles, which may have failed on your hosts"}, nil
}

// associationStandings reports on the day at, or on the present if at is empty.
func associationStandings(ctx context.Context, api *client.Client, at string, host fleet.NodeID) ([]*Standing, error) {
	views, err := api.Associations(ctx, "")
	if err != nil {
		return nil, err
	}
	if len(views) == 0 {
		return nil, nil
	}

	hosts, err := api.AssociationHosts(ctx, fleet.DescribeAssociationHostsRequest{InstanceId: host})
	if err != nil {
		return nil, err
	}

	// If the voter rejects the query for a past day, each association is listed with that problem.
	var problem error
	if at != "" {
		hosts, err = pastHosts(ctx, api, at, hosts)
		if query.Rejected(err) {
			problem = err
		} else if err != nil {
			return nil, err
		}
	}

	byName := map[string][]fleet.AssociationHost{}
	for _, h := range hosts {
		byName[h.Name] = append(byName[h.Name], h)
	}
	var list []*Standing
	for i := range views {
		useActiveVersion(ctx, api, &views[i])
		s := associationStanding(&views[i], byName[views[i].Name])
		if problem != nil {
			s.Problem = problem.Error()
		} else if at == "" {
			s.Warnings = append(s.Warnings, obstacles(&views[i])...)
		}
		list = append(list, s)
	}
	return list, nil
}

// useActiveVersion replaces the description, severity and document in v with those of the active
// version, which the host counts refer to. It leaves v unchanged if that version cannot be
// read.
func useActiveVersion(ctx context.Context, api *client.Client, v *fleet.AssociationView) {
	if v.ActiveVersion == 0 || v.ActiveVersion == v.Version {
		return
	}
	a, err := associations.Active(ctx, api, v)
	if err != nil {
		return
	}

	v.Description = a.Description
	v.Severity = association.Severity(a)
	v.Document = cmp.Or(a.Document, a.Runbook, "Fleet-RunShellScript")
	if a.Patch != "" {
		v.Document = definition.PatchDocument
	}
}

func associationStanding(v *fleet.AssociationView, hosts []fleet.AssociationHost) *Standing {
	var verdicts []Verdict
	for i := range hosts {
		verdicts = append(verdicts, associationVerdict(&hosts[i]))
	}
	s := newStanding(findingspec.AssociationPrefix+v.Name, cmp.Or(v.Description, "Hosts apply "+v.Document), v.Severity, verdicts)
	s.Version = v.ActiveVersion
	s.Document = v.Document

	for _, h := range hosts {
		if h.RecurringDrift {
			s.RecurringDrift = append(s.RecurringDrift, h.Host)
		}
	}
	slices.SortFunc(s.RecurringDrift, nodeset.Compare)
	if len(s.RecurringDrift) > 0 {
		s.Warnings = append(s.Warnings, "recurring drift on "+nodeset.Fold(s.RecurringDrift)+": something keeps undoing this association")
	}
	return s
}

// obstacles explains why hosts are not applying the newest version of an association.
func obstacles(v *fleet.AssociationView) []string {
	switch {
	case v.Problem != "":
		return []string{v.Problem}
	case v.Paused:
		return []string{"the association is paused"}
	case associations.LastRolloutFailed(v) && !v.Pending:
		return []string{"the last rollout did not pass; see: fleet state history " + v.Name}
	case v.Deferred != "" && v.Version > 1: // the other system has run the first version
		return []string{associations.DeferredText(v)}
	}
	return nil
}

func associationVerdict(h *fleet.AssociationHost) Verdict {
	v := Verdict{ID: h.InstanceId, Name: h.Host, Status: patching.Unknown, Sync: h.Status, Tolerated: h.Tolerated}
	if h.Captured != 0 {
		v.Captured = time.Unix(0, h.Captured.Nanos())
	}

	reasons := []string{h.Reason}
	switch h.Status {
	case fleet.SyncInSync:
		v.Status = patching.Compliant
	case fleet.SyncCorrected:
		v.Status = patching.Compliant
		reasons = append(reasons, strings.TrimSuffix("corrected: "+h.Changes, ": "))
	case fleet.SyncDrifted, fleet.SyncFailed:
		v.Status = patching.NonCompliant
		v.Rows = []map[string]any{{"Status": h.Status, "Version": h.Version, "Reason": h.Reason, "Changes": h.Changes}}
		if h.Status == fleet.SyncDrifted {
			reasons = append(reasons, strings.TrimSuffix("would change: "+h.Changes, ": "))
		}
	default:
		if h.Reported != "" && h.Reported != fleet.SyncUnknown {
			reasons = append(reasons, "last reported "+string(h.Reported))
		}
	}

	if h.RecurringDrift {
		reasons = append(reasons, fmt.Sprintf("recurring drift: %d corrections in 7 days", h.Corrections))
	}
	v.Reason = strings.Join(slices.DeleteFunc(reasons, func(s string) bool { return s == "" }), "; ")
	return v
}

// pastHosts returns the association statuses that hosts had reported by the end of a day. A
// host that existed on that day and is targeted now, but had not reported, has unknown status.
func pastHosts(ctx context.Context, api *client.Client, at string, present []fleet.AssociationHost) (hosts []fleet.AssociationHost, _ error) {
	const sql = "SELECT node, node_id, Name, Version, Status, Reason, Changes, Corrections FROM association"

	// The first query is only for its metadata: which hosts existed on that day, and which lack data.
	day, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: sql + " LIMIT 1", At: at, ListNodes: true})
	if err != nil {
		return nil, err
	}
	if day.NoData {
		return nil, fleet.Errorf(fleet.Invalid, "no data for %s: the history starts later", at)
	}

	nodes := map[fleet.NodeID]fleet.QueriedNode{}
	for _, n := range day.Nodes {
		nodes[n.InstanceId] = n
	}
	gaps := map[fleet.NodeID]string{} // why a host's data for that day is unreliable
	for _, u := range day.Unknown {
		if !u.Current { // for hosts with current data, the rows queried below give the reason
			gaps[u.InstanceId] = query.UnknownCause(u)
		}
	}

	_, err = query.EachRow(ctx, api, sql+" ORDER BY Name, node_id", at, func(row patchspec.Row) {
		id := fleet.NodeID(row["node_id"])
		h := associationHostOf(row)
		h.Captured = nodes[id].Captured
		if gaps[id] != "" {
			h.Status, h.Reason = fleet.SyncUnknown, gaps[id]
		}
		hosts = append(hosts, h)
	})

	// Return the hosts even with an error. If the voter rejected the query, the caller shows both.
	return append(hosts, unreportedHosts(present, hosts, nodes)...), err
}

// unreportedHosts returns an unknown status for each entry of present that past lacks, although
// its host was among the nodes of that day.
func unreportedHosts(present, past []fleet.AssociationHost, nodes map[fleet.NodeID]fleet.QueriedNode) (hosts []fleet.AssociationHost) {
	type pair struct {
		association string
		host        fleet.NodeID
	}
	reported := map[pair]bool{}
	for _, h := range past {
		reported[pair{h.Name, h.InstanceId}] = true
	}

	for _, h := range present {
		if _, existed := nodes[h.InstanceId]; existed && !reported[pair{h.Name, h.InstanceId}] {
			hosts = append(hosts, fleet.AssociationHost{
				Name:       h.Name,
				InstanceId: h.InstanceId,
				Host:       h.Host,
				Status:     fleet.SyncUnknown,
				Reason:     "the host did not report it on that day",
			})
		}
	}
	return hosts
}

// associationHostOf converts a row of the inventory's association table.
func associationHostOf(row patchspec.Row) fleet.AssociationHost {
	status := fleet.SyncStatus(row["Status"])
	version, _ := strconv.ParseUint(row["Version"], 10, 32) // 0 if there is none
	corrections, _ := strconv.Atoi(row["Corrections"])
	return fleet.AssociationHost{
		Name:           row["Name"],
		InstanceId:     fleet.NodeID(row["node_id"]),
		Host:           row["node"],
		Status:         status,
		Reason:         row["Reason"],
		Reported:       status,
		Version:        uint32(version),
		Changes:        row["Changes"],
		Corrections:    corrections,
		RecurringDrift: corrections >= fleet.RecurringDrift,
	}
}
