package ssmpatching

// fleet has no catalog of patches. These operations list the updates that scans have reported.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// A reportedPatch is an update that at least one host is offered.
type reportedPatch struct {
	patchspec.Patch             // as the scan reported it
	shown           model.Patch // in SSM's form
}

func (p *reportedPatch) key() string { return p.shown.Product + "\x00" + p.shown.Title }

// reportedPatches returns each update of each product once, from the last scans that match an SQL
// condition. If hosts disagree about an update, the report of one that approves it is used.
func reportedPatches(ctx context.Context, c *call.Call, scans string) (all []reportedPatch, _ error) {
	// Only an approved update has a compliance Level. Those rows sort first, and an update's first row wins.
	const columns = "Product, Title, KBId, Level, Reason, Version, Classification, Severity, IDs, Repository, Replacement"
	sql := "SELECT DISTINCT " + columns + " FROM patch" +
		" JOIN (SELECT node_id, Product FROM patch_summary WHERE " + scans + ") USING (node_id)" +
		" ORDER BY Level IS NULL, " + columns

	seen := map[string]bool{}
	lastPage, err := query.EachRow(ctx, c.API, sql, "", func(row patchspec.Row) {
		p := reportedPatch{Patch: row.Patch()}
		p.shown = catalogPatchOf(row["Product"], &p.Patch)
		if p.Offered != "" && !seen[p.key()] {
			seen[p.key()] = true
			all = append(all, p)
		}
	})
	if err != nil {
		return nil, err
	}

	if len(lastPage.Unknown) > 0 {
		c.Warn("the list of patches may be incomplete, because some hosts have no current scan; see fleet patch status")
	}
	return all, nil
}

func catalogPatchOf(product string, p *patchspec.Patch) model.Patch {
	if strings.HasPrefix(product, "Windows") {
		d := model.Patch{Product: product, Title: p.Offered, KbNumber: p.Name, Classification: p.Classification, MsrcSeverity: p.Severity}
		if len(p.IDs) > 0 {
			d.Id = p.IDs[0]
		}
		return d
	}

	d := model.Patch{
		Product:        product,
		Title:          cmp.Or(p.Replacement, p.Name) + ":" + p.Offered,
		Classification: p.Classification,
		Severity:       p.Severity,
		Repository:     p.Repository,
	}
	d.Name, d.Arch, d.Version = p.Update()

	// A version has the form [EPOCH:]VERSION[-RELEASE].
	if epoch, rest, ok := strings.Cut(d.Version, ":"); ok {
		_, _ = fmt.Sscan(epoch, &d.Epoch) // package managers report only numbers here
		d.Epoch = patching.ClampNumber(d.Epoch)
		d.Version = rest
	}
	if i := strings.LastIndexByte(d.Version, '-'); i >= 0 {
		d.Version, d.Release = d.Version[:i], d.Version[i+1:]
	}

	for _, id := range p.IDs {
		if strings.HasPrefix(id, "CVE-") {
			d.CVEIds = append(d.CVEIds, id)
		} else {
			d.AdvisoryIds = append(d.AdvisoryIds, id)
		}
	}
	return d
}

func describeAvailablePatches(
	ctx context.Context, c *call.Call, req *model.DescribeAvailablePatchesRequest,
) (*model.DescribeAvailablePatchesResult, error) {
	const allScans = "TRUE"
	found, err := reportedPatches(ctx, c, allScans)
	if err != nil {
		return nil, err
	}

	fields := listing.Filters[reportedPatch]{
		"PRODUCT":        func(p *reportedPatch) []string { return []string{p.shown.Product} },
		"CLASSIFICATION": func(p *reportedPatch) []string { return []string{p.shown.Classification} },
		"MSRC_SEVERITY":  func(p *reportedPatch) []string { return []string{p.shown.MsrcSeverity} },
		"PATCH_ID":       func(p *reportedPatch) []string { return []string{p.shown.KbNumber, p.shown.Id} },
		"NAME":           func(p *reportedPatch) []string { return []string{p.shown.Name} },
		"SEVERITY":       func(p *reportedPatch) []string { return []string{p.shown.Severity} },
		"EPOCH":          func(p *reportedPatch) []string { return []string{fmt.Sprint(p.shown.Epoch)} },
		"VERSION":        func(p *reportedPatch) []string { return []string{p.shown.Version} },
		"RELEASE":        func(p *reportedPatch) []string { return []string{p.shown.Release} },
		"ARCH":           func(p *reportedPatch) []string { return []string{p.shown.Arch} },
		"REPOSITORY":     func(p *reportedPatch) []string { return []string{p.shown.Repository} },
		"ADVISORY_ID":    func(p *reportedPatch) []string { return p.shown.AdvisoryIds },
		"CVE_ID":         func(p *reportedPatch) []string { return p.IDs },
	}
	for key, values := range fields { // as in a baseline, * matches every patch
		fields[key] = func(p *reportedPatch) []string { return slices.Concat(values(p), []string{"*"}) }
	}

	found, next, err := listing.FilteredPage(c, found, fields, req.Filters, awsjson.Validation, (*reportedPatch).key)
	if err != nil {
		return nil, err
	}
	patches := operator.Map(found, func(p reportedPatch) model.Patch { return p.shown })
	return &model.DescribeAvailablePatchesResult{Patches: patches, NextToken: next}, nil
}

// scansWithBaseline returns the SQL condition for the scans that used the current version of b.
func scansWithBaseline(b *baseline) string {
	// A scan names a stored baseline as NAME:VERSION. A predefined one can appear as its stored copy, or
	// under its own name, with or without a version.
	references := []string{fmt.Sprintf("%s:%d", b.stored.Name, b.stored.Version)}
	if b.predefined() {
		references = append(references, b.name, b.name+":1")
	}
	literals := strings.Join(operator.Map(references, query.Literal), ", ")

	// A scan with an override list reports patches as missing even if the baseline does not approve them.
	return "coalesce(InstallOverrideList, '') = '' AND BaselineId IN (" + literals + ")"
}

func describeEffectivePatches(
	ctx context.Context, c *call.Call, req *model.DescribeEffectivePatchesForPatchBaselineRequest,
) (*model.DescribeEffectivePatchesForPatchBaselineResult, error) {
	all, err := listBaselines(ctx, c)
	if err != nil {
		return nil, err
	}
	b, err := all.find(req.BaselineId)
	if err != nil {
		return nil, err
	}
	if !definition.Patchable(b.OperatingSystem) {
		return nil, awsjson.Errorf("UnsupportedOperatingSystem", "fleet cannot patch %s", b.OperatingSystem)
	}

	found, err := reportedPatches(ctx, c, scansWithBaseline(b))
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		c.Warn("no scan with the current version of " + b.ssmName() + " has found an update")
	}

	found = slices.DeleteFunc(found, func(p reportedPatch) bool {
		status, _ := p.Approval(&b.Baseline)
		return status == "" // the baseline neither approves nor rejects it
	})
	found, next, err := listing.Page(c, found, (*reportedPatch).key)
	if err != nil {
		return nil, err
	}

	effective := operator.Map(found, func(p reportedPatch) model.EffectivePatch {
		status, from := p.Approval(&b.Baseline)
		return model.EffectivePatch{
			Patch:       &p.shown,
			PatchStatus: &model.PatchStatus{DeploymentStatus: status, ComplianceLevel: p.Level, ApprovalDate: patching.ClampTime(from)},
		}
	})
	return &model.DescribeEffectivePatchesForPatchBaselineResult{NextToken: next, EffectivePatches: effective}, nil
}
