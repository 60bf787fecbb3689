package ssmcompliance

// This file builds each host's compliance items from three sources:
//
//   - Standings. A standing is the result of one rule or association, with a verdict for each host.
//   - The host's last patch scan.
//   - Custom items, which PutComplianceItems has stored in the host's inventory.
//
// A verdict is compliant, non-compliant or, if the evidence is missing or stale, unknown. SSM has no
// status for the last, so such an item is NON_COMPLIANT, and its detail FleetStatus is UNKNOWN.

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssminventory"
	"fleet/node/gateway/ssmpatching"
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
	typePatch       = "Patch"
	typeAssociation = "Association"
	typeRule        = "Custom:Rule" // as in events

	hostsPerBatch = 500 // hosts whose patches are in memory at once
)

// complianceByHost collects items.
type complianceByHost map[fleet.NodeID][]model.ComplianceItem

// add completes an item with its host and verdict.
func (all complianceByHost) add(item model.ComplianceItem, v compliance.Verdict) {
	item.ResourceId = string(v.ID)
	item.ResourceType = ssm.ResourceManagedInstance
	item.Status = v.Status
	item.Severity = strings.ToUpper(item.Severity)
	if !slices.Contains(definition.Severities, item.Severity) {
		item.Severity = "UNSPECIFIED"
	}

	// The item's own DetailedText takes precedence, except over the reason that its status is unknown.
	details := map[string]string{"DetailedText": v.Reason}
	maps.Copy(details, item.Details)
	if v.Status != patching.Compliant && v.Status != patching.NonCompliant {
		item.Status = patching.NonCompliant
		details["FleetStatus"] = patching.Unknown
		details["DetailedText"] = v.Reason
	}
	maps.DeleteFunc(details, func(_, value string) bool { return value == "" })
	item.Details = details

	if item.ExecutionSummary == nil {
		item.ExecutionSummary = complianceExecution(v.Captured, "", "")
	}
	all[v.ID] = append(all[v.ID], item)
}

func complianceExecution(at time.Time, id, typ string) *model.ComplianceExecutionSummary {
	if at.IsZero() {
		return nil
	}
	return &model.ComplianceExecutionSummary{ExecutionTime: ssm.Time(at.Unix()), ExecutionId: id, ExecutionType: typ}
}

// eachCompliance calls take with each host's compliance items until take returns false. It
// visits hosts in ID order, starting at the given ID.
func eachCompliance(
	ctx context.Context, c *call.Call, f *complianceFilters, from fleet.NodeID, take func([]model.ComplianceItem) bool,
) error {
	rest, err := complianceCandidates(ctx, c, f, from)
	if err != nil {
		return err
	}
	if len(rest) == 0 {
		return nil
	}

	// These cover all hosts, so call.CacheAcrossPages reads them once and keeps them for the listing's later pages.
	standings, err := call.CacheAcrossPages(c, "standings", func() ([]*compliance.Standing, error) { return complianceStandings(ctx, c, f) })
	if err != nil {
		return err
	}
	var custom []inventoryspec.Type
	if f.mayWantCustom() {
		custom, err = call.CacheAcrossPages(c, "custom", func() ([]inventoryspec.Type, error) { return query.CustomTables(ctx, c.API, f.host) })
		if err != nil {
			return err
		}
	}

	// A small first batch usually fills a page. It has two extra hosts: the one at which the previous
	// page ended, and one that shows whether there is a next page.
	batchSize := c.PageSize() + 2
	for len(rest) > 0 {
		ids := rest[:min(batchSize, len(rest))]
		rest = rest[len(ids):]
		batchSize = hostsPerBatch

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
	if i >= 0 {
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
	sql := "SELECT node_id, node, labels->>" + query.Literal(definition.PatchGroup) + " AS patch_group FROM node WHERE " +
		ssminventory.IDCondition(ids) + " AND " + f.hosts + " ORDER BY 1"
	_, err := query.EachRow(ctx, c.API, sql, "", func(row patchspec.Row) {
		hosts = append(hosts, fleet.NodeView{
			InstanceId: fleet.NodeID(row["node_id"]),
			Name:       row["node"],
			Labels:     map[string]string{definition.PatchGroup: row["patch_group"]},
		})
	}, ids...)
	if err != nil {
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
	associations, err := compliance.AssociationsOf(ctx, c.API, f.host)
	return append(all, associations...), err
}

// addStandings adds the verdicts of rules and associations on some hosts.
func (all complianceByHost) addStandings(standings []*compliance.Standing, hosts *patching.Set) {
	for _, s := range standings {
		item := model.ComplianceItem{ComplianceType: typeRule, Id: s.Rule, Title: s.Title, Severity: s.Severity}
		if name := s.Association(); name != "" {
			item.ComplianceType = typeAssociation
			item.Id = objects.Association.ID(name)
			item.Details = map[string]string{"DocumentName": s.Document}
		}
		for _, v := range s.Hosts {
			if hosts.Hosts[v.ID] != nil {
				all.add(item, v)
			}
		}
	}
}

// addPatches adds a compliance item for each of a host's patches. If none of them reflects the
// host's overall verdict, it also adds an item for the scan. If the host's patch state is
// unknown, compliant patches are omitted and the rest are marked unknown.
func (all complianceByHost) addPatches(h *patching.Host) {
	overall := compliance.PatchVerdict(h)
	scan := model.ComplianceItem{
		ComplianceType: typePatch,
		Id:             compliance.PatchRule,
		Title:          compliance.PatchTitle,
		Severity:       compliance.PatchSeverity,
		Details:        map[string]string{"PatchGroup": h.PatchGroup},
	}
	if h.Report == nil {
		all.add(scan, overall)
		return
	}
	if name, _ := fleet.CutSelector(h.Report.Baseline); name != "" {
		scan.Details["PatchBaselineId"] = objects.Baseline.ID(name)
	}
	scan.ExecutionSummary = complianceExecution(h.Report.Ended, h.Report.Command, "Command")

	// PatchVerdict reports a host with missing patches as non-compliant even if its scan is in doubt.
	if h.Verdict() == patching.Unknown {
		overall.Status = patching.Unknown
	}

	overallShown := false
	for _, p := range h.Report.Patches {
		verdict, listed := verdictOfPatch(&p, overall)
		if !listed {
			continue
		}
		all.add(patchItem(scan, &p), verdict)
		if verdict.Status == overall.Status {
			overallShown = true
		}
	}
	if !overallShown {
		all.add(scan, overall)
	}
}

// verdictOfPatch returns the verdict for one patch of a host, and whether the patch gets an item.
func verdictOfPatch(p *patchspec.Patch, host compliance.Verdict) (_ compliance.Verdict, listed bool) {
	hostUnknown := host.Status == patching.Unknown
	verdict := compliance.Verdict{ID: host.ID, Reason: p.Reason}

	switch {
	case p.State == patchspec.NotApplicable:
		return compliance.Verdict{}, false
	case hostUnknown && p.State.Compliant(): // an unreliable scan does not prove compliance
		return compliance.Verdict{}, false
	case hostUnknown:
		verdict.Status = patching.Unknown
		verdict.Reason = strings.TrimPrefix(p.Reason+"; "+host.Reason, "; ")
	case p.State.Compliant():
		verdict.Status = patching.Compliant
	default:
		verdict.Status = patching.NonCompliant
	}
	return verdict, true
}

// patchItem returns the item for one patch. It inherits the execution and details of the scan's item.
func patchItem(scan model.ComplianceItem, p *patchspec.Patch) model.ComplianceItem {
	item := scan
	item.Id = p.Name
	item.Title = cmp.Or(p.Replacement, p.Name) + ":" + cmp.Or(p.Offered, p.Version)
	item.Severity = p.Level
	item.Details = map[string]string{
		"PatchState":     string(p.State),
		"Classification": p.Classification,
		"PatchSeverity":  p.Severity,
		"CVEIds":         ssmpatching.CVEs(p),
	}
	maps.Copy(item.Details, scan.Details)
	if !p.InstalledTime.IsZero() {
		item.Details["InstalledTime"] = p.InstalledTime.UTC().Format(time.RFC3339)
	}
	return item
}

// addCustomCompliance adds the custom items in the inventory of some hosts. Root on a host can write
// anything there, so an entry must not be able to pose as a patch, association or rule.
func addCustomCompliance(ctx context.Context, c *call.Call, table string, ids []fleet.NodeID, all complianceByHost) error {
	// Name no columns: empty ones are hidden from callers who are limited by a role.
	sql := "SELECT * FROM " + table + " ORDER BY node_id"
	var rows []patchspec.Row
	answer, err := query.EachRow(ctx, c.API, sql, "", func(row patchspec.Row) { rows = append(rows, row) }, ids...)
	if err != nil {
		return err
	}

	unknown := map[fleet.NodeID]string{}
	for _, u := range answer.Unknown {
		unknown[u.InstanceId] = query.UnknownCause(u)
	}
	for _, row := range rows {
		id := fleet.NodeID(row["node_id"])
		if !slices.Contains(ids, id) {
			continue // a server of an older release ignores ids, and returns the rows of all hosts
		}
		if !isCustomCompliance(row["ComplianceType"]) {
			c.Warn(row["node"] + " has an entry of " + ssminventory.ComplianceType + " without a valid ComplianceType")
			continue
		}
		all.addCustom(row, compliance.Verdict{ID: id, Status: row["Status"], Reason: unknown[id]})
	}
	return nil
}

func isCustomCompliance(typ string) bool {
	return strings.HasPrefix(typ, ssminventory.CustomPrefix) && !strings.EqualFold(typ, typeRule)
}

// addCustom adds the item in an inventory row. v has a Reason if the host's inventory is missing
// or stale, in which case the row does not prove compliance.
func (all complianceByHost) addCustom(row map[string]string, v compliance.Verdict) {
	at, _ := time.Parse(time.RFC3339, row["ExecutionTime"]) // left out if it is damaged
	item := model.ComplianceItem{
		ComplianceType:   row["ComplianceType"],
		Id:               row["Id"],
		Title:            row["Title"],
		Severity:         row["Severity"],
		ExecutionSummary: complianceExecution(at, row["ExecutionId"], row["ExecutionType"]),
	}
	if json.Unmarshal([]byte(row["Details"]), &item.Details) != nil {
		item.Details = nil
	}
	if v.Reason != "" && v.Status == patching.Compliant {
		v.Status = patching.Unknown
	}
	all.add(item, v)
}

// customComplianceRows is the inverse of addCustomCompliance.
func customComplianceRows(req *model.PutComplianceItemsRequest) []map[string]string {
	number := 0
	return operator.Map(req.Items, func(item model.ComplianceItemEntry) map[string]string {
		number++ // number the rows, or the inventory would merge identical items
		row := map[string]string{
			"ComplianceType": req.ComplianceType,
			"Item":           shapes.Encode(number),
			"Id":             item.Id,
			"Title":          item.Title,
			"Severity":       item.Severity,
			"Status":         item.Status,
			"ExecutionId":    req.ExecutionSummary.ExecutionId,
			"ExecutionType":  req.ExecutionSummary.ExecutionType,
			"ExecutionTime":  formatComplianceTime(req.ExecutionSummary.ExecutionTime),
		}
		if len(item.Details) > 0 {
			row["Details"] = shapes.Encode(item.Details)
		}
		return row
	})
}

func formatComplianceTime(at ssm.Time) string {
	return time.Unix(0, at.Nanos()).UTC().Format(time.RFC3339)
}
