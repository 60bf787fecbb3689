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
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/ssmpatching"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

const (
	typePatch       = "Patch"
	typeAssociation = "Association"
	typeRule        = "Custom:Rule" // as in events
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
			if v.Tolerated { // SSM calls that run a success
				v.Status = patching.Compliant
			}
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
