package ssmcompliance

// This file reads the compliance of hosts for a listing. A fleet can have too many patches to hold in
// memory, so hosts are read in batches, and only until the caller has enough items.
//
// Rules and associations are evaluated for all hosts at once. The result of each is a "standing", which
// has a verdict for each host. Patch scans and custom items are read from the inventory for each batch.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/ssminventory"
	"fleet/node/gateway/targeting"
	"fleet/node/operator"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

const (
	hostsPerBatch = 500 // hosts whose patches are in memory at once

	currentInventory = "" // makes a query read the present state, instead of a past day
)

// eachCompliance calls take with each host's compliance items until take returns false. It
// visits hosts in ID order, starting at the given ID.
func eachCompliance(
	ctx context.Context, c *call.Call, f *complianceFilters, from fleet.NodeID, take func([]model.ComplianceItem) bool,
) error {
	candidates, err := complianceCandidates(ctx, c, f, from)
	if err != nil {
		return err
	}
	if len(candidates) == 0 {
		return nil
	}

	// Standings and custom types cover all hosts, so they are read once and kept for the listing's later pages.
	standings, err := call.CacheAcrossPages(c, "standings", func() ([]*compliance.Standing, error) {
		return complianceStandings(ctx, c, f)
	})
	if err != nil {
		return err
	}
	custom, err := cachedCustomTypes(ctx, c, f)
	if err != nil {
		return err
	}

	for _, ids := range splitIntoBatches(candidates, c.PageSize()) {
		hosts, err := complianceHosts(ctx, c, f, ids)
		if err != nil {
			return err
		}
		if len(hosts) == 0 {
			continue
		}

		batch := patching.NewSet(hosts, c.API.Time())
		all, err := itemsOfBatch(ctx, c, f, batch, standings, custom)
		if err != nil {
			return err
		}
		for _, id := range slices.Sorted(maps.Keys(batch.Hosts)) {
			if !take(all[id]) {
				return nil
			}
		}
	}
	return nil
}

// cachedCustomTypes returns the custom inventory types, or none if the filters exclude custom items.
func cachedCustomTypes(ctx context.Context, c *call.Call, f *complianceFilters) ([]inventoryspec.Type, error) {
	if !f.mayWantCustom() {
		return nil, nil
	}
	return call.CacheAcrossPages(c, "custom", func() ([]inventoryspec.Type, error) {
		return query.CustomTables(ctx, c.API, f.host)
	})
}

// splitIntoBatches starts with a small batch, which usually fills a page. That batch has two extra
// hosts: the one at which the previous page ended, and one that shows whether there is a next page.
func splitIntoBatches(ids []fleet.NodeID, pageSize int) [][]fleet.NodeID {
	firstSize := min(pageSize+2, len(ids))
	batches := [][]fleet.NodeID{ids[:firstSize]}
	return slices.AppendSeq(batches, slices.Chunk(ids[firstSize:], hostsPerBatch))
}

// itemsOfBatch returns the items of some hosts: their verdicts in standings, their patches, and
// their custom items, if custom has the inventory type for those.
func itemsOfBatch(
	ctx context.Context, c *call.Call, f *complianceFilters,
	batch *patching.Set, standings []*compliance.Standing, custom []inventoryspec.Type,
) (complianceByHost, error) {
	all := complianceByHost{}
	ids := slices.Sorted(maps.Keys(batch.Hosts))
	all.addStandings(standings, batch)

	if f.wants(typePatch) {
		if err := batch.Load(ctx, c.API, patching.MaxAge{}); err != nil {
			return nil, err
		}
		for _, h := range batch.Hosts {
			all.addPatches(h)
		}
	}

	i := slices.IndexFunc(custom, func(t inventoryspec.Type) bool { return t.Name == ssminventory.ComplianceType })
	if i >= 0 && len(ids) > 0 { // a query without IDs would return all hosts
		if err := addCustomCompliance(ctx, c, custom[i].Table, ids, all); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// complianceCandidates returns the sorted IDs of the hosts that a listing can include, starting at from.
func complianceCandidates(ctx context.Context, c *call.Call, f *complianceFilters, from fleet.NodeID) ([]fleet.NodeID, error) {
	if f.host != "" {
		hosts, err := complianceHosts(ctx, c, f, []fleet.NodeID{f.host})
		return operator.Map(hosts, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId }), err
	}

	ids, err := ssminventory.SurveyHosts(ctx, c, f.hosts)
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, compliance.RequireHosts(ctx, c.API)
	}
	first, _ := slices.BinarySearch(ids, from)
	return ids[first:], nil
}

// complianceHosts returns those of the hosts that match the filters and that the caller may read.
func complianceHosts(ctx context.Context, c *call.Call, f *complianceFilters, ids []fleet.NodeID) (hosts []fleet.NodeView, _ error) {
	const selectHosts = "SELECT node_id, node, labels->>%s AS patch_group FROM node WHERE %s AND %s ORDER BY 1"
	groupLabel := query.Literal(definition.PatchGroup)
	sql := fmt.Sprintf(selectHosts, groupLabel, ssminventory.IDCondition(ids), f.hosts) // f.hosts is a SQL condition

	addHost := func(row patchspec.Row) {
		hosts = append(hosts, fleet.NodeView{
			InstanceId: fleet.NodeID(row["node_id"]),
			Name:       row["node"],
			Labels:     map[string]string{definition.PatchGroup: row["patch_group"]},
		})
	}
	if _, err := query.EachRow(ctx, c.API, sql, currentInventory, addHost, ids...); err != nil {
		return nil, err
	}
	if len(hosts) > 0 {
		return hosts, nil
	}

	// An empty result would look compliant. It is an error if the requested host is unknown, or if
	// the caller's roles cover no hosts.
	if f.host != "" {
		const brief = true
		_, err := targeting.FindNode(ctx, c, string(f.host), brief)
		return nil, awserr.Recode(err, fleet.NotFound, ssm.InvalidResourceId)
	}
	return nil, compliance.RequireHosts(ctx, c.API)
}

// complianceStandings evaluates rules and associations. A rule can compare hosts, so it always runs on all.
func complianceStandings(ctx context.Context, c *call.Call, f *complianceFilters) (all []*compliance.Standing, err error) {
	if f.wants(typeRule) {
		if all, err = compliance.AllRules(ctx, c.API, ""); err != nil {
			return nil, err
		}
	}
	for _, s := range all {
		for _, v := range s.Hosts {
			if v.ID == "" {
				c.Warn("the rule " + s.Rule + " finds " + v.Name + ", which is not a host")
			}
		}
	}

	if !f.wants(typeAssociation) {
		return all, nil
	}
	hidden, err := compliance.HiddenAssociations(ctx, c.API)
	if err != nil {
		return nil, err
	}
	c.Warn(hidden...)

	associations, err := compliance.AssociationsOf(ctx, c.API, f.host)
	return append(all, associations...), err
}
