package ssmpatching

// This file gets and lists patch baselines, both the stored ones and those that fleet predefines.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
)

func getBaseline(ctx context.Context, c *call.Call, req *model.GetPatchBaselineRequest) (*model.GetPatchBaselineResult, error) {
	all, err := listBaselines(ctx, c)
	if err != nil {
		return nil, err
	}
	b, err := all.find(req.BaselineId)
	if err != nil {
		return nil, err
	}
	return b.describe(), nil
}

func (all baselineList) identity(b *baseline) model.PatchBaselineIdentity {
	return model.PatchBaselineIdentity{
		BaselineId:          b.id(),
		BaselineName:        b.ssmName(),
		BaselineDescription: b.Description,
		OperatingSystem:     b.OperatingSystem,
		DefaultBaseline:     all.isDefault(b),
	}
}

// patchNamePrefixes returns all values of a NAME_PREFIX filter that match a name, because package
// listing only tests for equality. For "db", they are "", "*", "d", "d*", "db" and "db*".
func patchNamePrefixes(name string) (all []string) {
	for i := range len(name) + 1 {
		all = append(all, name[:i], name[:i]+"*")
	}
	return all
}

// baselineFilters gives, for each filter key, the values that match a baseline.
var baselineFilters = listing.Filters[baseline]{
	"NAME_PREFIX":      func(b *baseline) []string { return patchNamePrefixes(b.ssmName()) },
	"OPERATING_SYSTEM": func(b *baseline) []string { return []string{b.OperatingSystem} },
	"OWNER": func(b *baseline) []string {
		if b.predefined() {
			return []string{"All", "AWS"}
		}
		return []string{"All", "Self"}
	},
}

func describeBaselines(
	ctx context.Context, c *call.Call, req *model.DescribePatchBaselinesRequest,
) (*model.DescribePatchBaselinesResult, error) {
	isUnknownOwner := func(v string) bool { return v != "AWS" && v != "Self" && v != "All" }
	for _, f := range req.Filters {
		if f.Key == "OWNER" && slices.ContainsFunc(f.Values, isUnknownOwner) {
			return nil, awsjson.Invalidf("the filter OWNER has the values AWS, Self and All")
		}
	}

	all, err := listBaselines(ctx, c)
	if err != nil {
		return nil, err
	}

	// fleet also predefines baselines that SSM does not have. Omit those.
	isFleetOnly := func(b baseline) bool { return b.predefined() && !strings.HasPrefix(b.name, "AWS-") }
	listed := slices.DeleteFunc(slices.Clone(all), isFleetOnly)

	sortKey := func(b *baseline) string { return b.name }
	page, next, err := listing.FilteredPage(c, listed, baselineFilters, req.Filters, awsjson.Validation, sortKey) // empty on error
	identities := operator.Map(page, func(b baseline) model.PatchBaselineIdentity { return all.identity(&b) })
	return &model.DescribePatchBaselinesResult{BaselineIdentities: identities, NextToken: next}, err
}
