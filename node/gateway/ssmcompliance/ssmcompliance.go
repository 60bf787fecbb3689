// Package ssmcompliance serves SSM Compliance. It derives the items from patch scans, associations and
// rules when they are read. Only custom items are stored, in the inventory of their host.
package ssmcompliance

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/ssminventory"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/patching"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/ssm"
)

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "ListComplianceItems", Serve: call.Handle(listComplianceItems),
			Note: "Each [rule](../observe/compliance.md#check-compliance) is an item of the type `Custom:Rule`. " +
				"An [unknown](inventory.md#unknown-hosts) result is `NON_COMPLIANT`, with the detail `FleetStatus` set to `UNKNOWN`.",
		},
		{
			Name: "ListResourceComplianceSummaries", Serve: call.Handle(listResourceComplianceSummaries),
			Note: "Unknown results count as `NON_COMPLIANT`, so a host that was never scanned is non-compliant for `Patch`.",
		},
		{
			Name: "ListComplianceSummaries", Serve: call.Handle(listComplianceSummaries),
			Note: "Counts hosts by their overall severity. Unknown results count as non-compliant.",
		},
		{
			Name: "PutComplianceItems", Serve: call.Handle(putComplianceItems),
			Note: "Accepts only `Custom:` types, with the requirements and limits of `PutInventory`. " +
				"`fleet query` shows the items in the table `custom_complianceitem`.",
		},
	}
}

func checkComplianceResource(types ...string) error {
	for _, typ := range types {
		if typ != ssm.ResourceManagedInstance {
			return awsjson.Errorf(ssm.InvalidResourceType, "invalid resource type %q: expected %s", typ, ssm.ResourceManagedInstance)
		}
	}
	return nil
}

func putComplianceItems(
	ctx context.Context, c *call.Call, req *model.PutComplianceItemsRequest,
) (*model.PutComplianceItemsResult, error) {
	if err := checkComplianceResource(req.ResourceType); err != nil {
		return nil, err
	}
	switch {
	case !isCustomCompliance(req.ComplianceType):
		return nil, awserr.Unsupported("storing items of the type %s: it evaluates %s, %s and %s itself; use another Custom: type",
			req.ComplianceType, typePatch, typeAssociation, typeRule)
	case req.UploadType == "PARTIAL":
		return nil, awserr.Unsupported("the upload type PARTIAL: send all items of the compliance type")
	}

	items := []inventoryspec.Item{{TypeName: ssminventory.ComplianceType, Content: customComplianceRows(req)}}
	where := "ComplianceType=" + req.ComplianceType
	err := ssminventory.Store(ctx, c, req.ResourceId, items, where, ssm.InvalidResourceId, "ComplianceTypeCountLimitExceededException")
	return &model.PutComplianceItemsResult{}, err
}

// compliancePage calls pick on each host's compliance items, and returns one page of the
// results. It stops reading once the page is full. The sort keys that key returns must start
// with the host's ID and a NUL.
func compliancePage[T any](
	ctx context.Context, c *call.Call, f *complianceFilters, token string, pick func([]model.ComplianceItem) []T, key func(*T) string,
) ([]T, string, error) {
	// The previous page may have ended in the middle of a host's results, so start with that host
	// again. PageOfRepeats skips what the client already has. That could be all of that host's
	// results, so only those of later hosts count toward filling the page.
	from := ssminventory.LastHostInToken(token)
	var all []T
	newResults := 0
	err := eachCompliance(ctx, c, f, from, func(items []model.ComplianceItem) (wantsMore bool) {
		isResumedHost := len(items) > 0 && items[0].ResourceId == string(from)
		picked := pick(items)
		all = append(all, picked...)
		if !isResumedHost {
			newResults += len(picked)
		}
		return newResults <= c.PageSize() // one extra result shows that there is a next page
	})
	if err != nil {
		return nil, "", err
	}
	return listing.PageOfRepeats(c, all, key)
}

func listComplianceItems(
	ctx context.Context, c *call.Call, req *model.ListComplianceItemsRequest,
) (*model.ListComplianceItemsResult, error) {
	if err := checkComplianceResource(req.ResourceTypes...); err != nil {
		return nil, err
	}
	f, err := parseFilters(ctx, c, req.Filters, "AWS:ComplianceItem.", itemKeys)
	if err != nil {
		return nil, err
	}

	if len(req.ResourceIds) > 1 {
		return nil, awsjson.Errorf(ssm.InvalidResourceId, "specify only one resource ID")
	}
	if len(req.ResourceIds) == 1 {
		id := req.ResourceIds[0]
		f.host, err = fleet.ParseNodeID(id)
		if err != nil {
			return nil, targeting.NoSuchNode(ssm.InvalidResourceId, id)
		}
	}

	items, next, err := compliancePage(ctx, c, f, req.NextToken, f.matchingItems, itemSortKey)
	return &model.ListComplianceItemsResult{ComplianceItems: items, NextToken: next}, err
}

// matchingItems returns the items that match the filters. It modifies its argument.
func (f *complianceFilters) matchingItems(items []model.ComplianceItem) []model.ComplianceItem {
	return slices.DeleteFunc(items, func(item model.ComplianceItem) bool { return !f.match(&item) })
}

// itemSortKey orders items by host, type and ID. The title's digest separates items with the same
// ID. The parts are shortened, because the key becomes part of a NextToken.
func itemSortKey(item *model.ComplianceItem) string {
	titleDigest := fleet.Sum([]byte(item.Title)).String()
	return fmt.Sprintf("%s\x00%.100s\x00%.200s\x00%.16s", item.ResourceId, item.ComplianceType, item.Id, titleDigest)
}

// complianceCounts counts by status and severity.
type complianceCounts struct {
	good model.CompliantSummary
	bad  model.NonCompliantSummary
}

func newComplianceCounts() *complianceCounts {
	return &complianceCounts{
		good: model.CompliantSummary{SeveritySummary: new(model.SeveritySummary)},
		bad:  model.NonCompliantSummary{SeveritySummary: new(model.SeveritySummary)},
	}
}

func (c *complianceCounts) add(status, severity string) {
	var s *model.SeveritySummary
	if status == patching.Compliant {
		c.good.CompliantCount++
		s = c.good.SeveritySummary
	} else {
		c.bad.NonCompliantCount++
		s = c.bad.SeveritySummary
	}

	switch severity {
	case "CRITICAL":
		s.CriticalCount++
	case "HIGH":
		s.HighCount++
	case "MEDIUM":
		s.MediumCount++
	case "LOW":
		s.LowCount++
	case "INFORMATIONAL":
		s.InformationalCount++
	default:
		s.UnspecifiedCount++
	}
}

// compareWorstFirst orders non-compliant items before compliant ones, and then by falling severity.
func compareWorstFirst(a, b model.ComplianceItem) int { return itemRank(a) - itemRank(b) }

// itemRank is lower for a worse item.
func itemRank(item model.ComplianceItem) int {
	rank := slices.Index(definition.Severities, item.Severity)
	if item.Status == patching.Compliant {
		rank += len(definition.Severities)
	}
	return rank
}

// summaries summarizes one host's items by compliance type, and returns the summaries that match the
// filters. Each has the status and severity of its worst item, so the filters are applied to that.
func (f *complianceFilters) summaries(items []model.ComplianceItem) (all []model.ResourceComplianceSummaryItem) {
	byType := map[string][]model.ComplianceItem{}
	for _, item := range items {
		byType[item.ComplianceType] = append(byType[item.ComplianceType], item)
	}

	for _, ofType := range byType {
		worst := slices.MinFunc(ofType, compareWorstFirst)
		if !f.match(&worst) {
			continue
		}

		counts := newComplianceCounts()
		for _, item := range ofType {
			counts.add(item.Status, item.Severity)
		}
		all = append(all, model.ResourceComplianceSummaryItem{
			ComplianceType:      worst.ComplianceType,
			ResourceId:          worst.ResourceId,
			ResourceType:        worst.ResourceType,
			Status:              worst.Status,
			OverallSeverity:     worst.Severity,
			ExecutionSummary:    worst.ExecutionSummary,
			CompliantSummary:    &counts.good,
			NonCompliantSummary: &counts.bad,
		})
	}
	return all
}

func listResourceComplianceSummaries(
	ctx context.Context, c *call.Call, req *model.ListResourceComplianceSummariesRequest,
) (*model.ListResourceComplianceSummariesResult, error) {
	f, err := parseFilters(ctx, c, req.Filters, "AWS:ComplianceSummary.", summaryKeys)
	if err != nil {
		return nil, err
	}

	sortKey := func(s *model.ResourceComplianceSummaryItem) string { return s.ResourceId + "\x00" + s.ComplianceType }
	summaries, next, err := compliancePage(ctx, c, f, req.NextToken, f.summaries, sortKey)
	return &model.ListResourceComplianceSummariesResult{ResourceComplianceSummaryItems: summaries, NextToken: next}, err
}

func listComplianceSummaries(
	ctx context.Context, c *call.Call, req *model.ListComplianceSummariesRequest,
) (*model.ListComplianceSummariesResult, error) {
	f, err := parseFilters(ctx, c, req.Filters, "AWS:ComplianceSummary.", summaryKeys)
	if err != nil {
		return nil, err
	}

	byType := map[string]*complianceCounts{}
	const fromFirstHost = ""
	err = eachCompliance(ctx, c, f, fromFirstHost, func(items []model.ComplianceItem) (wantsMore bool) {
		for _, s := range f.summaries(items) {
			if byType[s.ComplianceType] == nil {
				byType[s.ComplianceType] = newComplianceCounts()
			}
			byType[s.ComplianceType].add(s.Status, s.OverallSeverity)
		}
		return true
	})
	if err != nil {
		return nil, err
	}

	types := slices.Collect(maps.Keys(byType))
	page, token, err := listing.Page(c, types, func(typ *string) string { return *typ })
	if err != nil {
		return nil, err
	}

	result := &model.ListComplianceSummariesResult{NextToken: token}
	for _, typ := range page {
		result.ComplianceSummaryItems = append(result.ComplianceSummaryItems, model.ComplianceSummaryItem{
			ComplianceType:      typ,
			CompliantSummary:    &byType[typ].good,
			NonCompliantSummary: &byType[typ].bad,
		})
	}
	return result, nil
}
