package ssmassociations

// This file lists associations and their versions. An association's definition and its state, which has
// the hosts' results, are read separately. The gateway joins them, and then applies filters and paging.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/spec/association"
	"fleet/node/ssm"
)

// associationVersions returns the kept versions of an association, oldest first.
func associationVersions(ctx context.Context, c *call.Call, id string, contents bool) ([]fleet.DefinitionView, error) {
	name, err := objects.NameOf(ctx, c, objects.Association, id)
	if err != nil {
		return nil, err
	}

	found, err := c.API.Definitions(ctx, fleet.DescribeDefinitionsRequest{
		Type:     fleet.AssociationType,
		Names:    []string{name},
		Versions: true,
		Contents: contents,
	})
	if err != nil {
		return nil, err
	}

	all := slices.DeleteFunc(found.Definitions, func(v fleet.DefinitionView) bool { return v.Removed })
	if len(all) == 0 {
		return nil, objects.Association.NotFound(id)
	}
	return all, nil
}

func listAssociationVersions(
	ctx context.Context, c *call.Call, req *model.ListAssociationVersionsRequest,
) (*model.ListAssociationVersionsResult, error) {
	const withContents = true
	all, err := associationVersions(ctx, c, req.AssociationId, withContents)
	if err != nil {
		return nil, err
	}

	// All versions are shown with the annotations of the newest, such as its name.
	annotations := all[len(all)-1].Annotations
	sortKey := func(v *fleet.DefinitionView) string { return fmt.Sprintf("%010d", v.Version) } // keys sort as text
	all, next, err := listing.Page(c, all, sortKey)
	if err != nil {
		return nil, err
	}

	result := &model.ListAssociationVersionsResult{NextToken: next}
	for _, v := range all {
		v.Annotations = annotations
		d, err := descriptionOf(&v)
		if err != nil {
			return nil, err
		}
		info := shapes.Convert[model.AssociationVersionInfo](d)
		info.CreatedDate = shapes.TimeOf(v.Modified)
		result.AssociationVersions = append(result.AssociationVersions, info)
	}
	return result, nil
}

// describeAll returns the description of each association, with its results. It reads the
// definitions and their states concurrently.
func describeAll(ctx context.Context, c *call.Call) ([]described, error) {
	var states []fleet.AssociationView
	statesRead := make(chan error, 1)
	go func() {
		var err error
		states, err = associations.List(ctx, c.API)
		statesRead <- err
	}()
	all, err := objects.ListParsed(ctx, c, objects.Association, descriptionOf)
	if statesErr := <-statesRead; statesErr != nil {
		return nil, statesErr
	}
	if err != nil {
		return nil, err
	}

	byID := map[string]fleet.AssociationView{}
	for _, state := range states {
		byID[association.ID(state.Name)] = state
	}
	var joined []described
	for _, d := range all {
		state := byID[d.AssociationId] // zero if the association was created or deleted between the two reads
		addResults(d, &state, c.API.Time())
		joined = append(joined, described{d, &state})
	}
	return joined, nil
}

func listAssociations(ctx context.Context, c *call.Call, req *model.ListAssociationsRequest) (*model.ListAssociationsResult, error) {
	all, err := describeAll(ctx, c)
	if err != nil {
		return nil, err
	}

	// Dates are costly, so only the page gets them, unless a filter needs them.
	filtersByDate := slices.ContainsFunc(req.AssociationFilterList, func(f model.AssociationFilter) bool {
		return f.Key == "LastExecutedBefore" || f.Key == "LastExecutedAfter"
	})
	if filtersByDate {
		addHostDates(ctx, c, all)
	}

	for _, f := range req.AssociationFilterList {
		matches, err := associationFilter(ctx, c, f)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(d described) bool { return !matches(d.AssociationDescription) })
	}

	page, next, err := listing.Page(c, all, func(d *described) string { return d.AssociationId })
	if err != nil {
		return nil, err
	}
	if !filtersByDate {
		addHostDates(ctx, c, page)
	}

	listed := operator.Map(page, func(d described) model.Association {
		return shapes.Convert[model.Association](d.AssociationDescription)
	})
	return &model.ListAssociationsResult{Associations: listed, NextToken: next}, nil
}

// associationFilter returns a function that reports whether an association matches f.
func associationFilter(
	ctx context.Context, c *call.Call, f model.AssociationFilter,
) (matches func(*model.AssociationDescription) bool, err error) {
	switch f.Key {
	case "LastExecutedBefore", "LastExecutedAfter":
		at, err := parseFilterTime(f.Key, f.Value)
		if err != nil {
			return nil, err
		}
		return func(d *model.AssociationDescription) bool {
			if f.Key == "LastExecutedAfter" {
				return d.LastExecutionDate > at
			}
			return d.LastExecutionDate != 0 && d.LastExecutionDate < at
		}, nil

	case "InstanceId":
		ofHost, err := associationsOfHost(ctx, c, f.Value)
		if err != nil && awserr.KindOf(err) != fleet.NotFound { // an unknown host matches nothing
			return nil, err
		}
		appliesToHost := map[string]bool{}
		for _, a := range ofHost {
			appliesToHost[association.ID(a.Name)] = true
		}
		return func(d *model.AssociationDescription) bool { return appliesToHost[d.AssociationId] }, nil

	case "ResourceGroupName":
		namesGroup := func(t ssm.Target) bool { return t.Key == targeting.GroupKey && slices.Contains(t.Values, f.Value) }
		return func(d *model.AssociationDescription) bool { return slices.ContainsFunc(d.Targets, namesGroup) }, nil
	}

	return func(d *model.AssociationDescription) bool { return filterField(d, f.Key) == f.Value }, nil
}

// filterField returns the field that a filter key refers to, or "" for an unknown key.
func filterField(d *model.AssociationDescription, key string) string {
	switch key {
	case "Name":
		return d.Name
	case "AssociationId":
		return d.AssociationId
	case "AssociationName":
		return d.AssociationName
	case "AssociationStatusName":
		return d.Overview.Status
	}
	return ""
}
