// Package ssmassociations serves SSM's State Manager. content.go and write.go convert the content of
// associations, status.go their results, and executions.go their rollouts.
package ssmassociations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/ssm"
)

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "CreateAssociation", Serve: call.Handle(createAssociation),
			Note: "`at()`, `{{ssm:...}}` in most parameter values and `SyncCompliance=MANUAL` are rejected, " +
				"and hosts collect inventory types that are `Disabled`. " + runspec.DestinationsNote,
		},
		{
			Name: "UpdateAssociation", Serve: call.Handle(updateAssociation),
			Note: "Omitted fields are cleared, except `Name`, `Targets`, `SyncCompliance` and what only fleet has, such as canaries. " +
				"The association keeps its [mode](association-modes.md).",
		},
		{Name: "DeleteAssociation", Serve: call.Handle(deleteAssociation)},
		{
			Name: "DescribeAssociation", Serve: call.Handle(describeAssociation),
			Note: "The status is `Pending` while a host is offline or has no result, or if no host matches. " +
				"Execution dates are those of the last rollout.",
		},
		{
			Name: "ListAssociations", Serve: call.Handle(listAssociations),
			Note: "`LastExecutionDate` and its filters refer to the last rollout, not to runs that hosts start.",
		},
		{
			Name: "ListAssociationVersions", Serve: call.Handle(listAssociationVersions),
			Note: "The last 100 versions are kept. All show the current `AssociationName`.",
		},

		{
			Name: "StartAssociationsOnce", Serve: call.Handle(startAssociations),
			Note: "It fails if an association is paused, or if its running rollout does not end within 20 seconds.",
		},
		{
			Name: "DescribeAssociationExecutions", Serve: call.Handle(describeAssociationExecutions),
			Note: "Lists the rollouts of changes and of `StartAssociationsOnce`, and scheduled runs with rate control or a runbook. " +
				"Hosts record other scheduled runs themselves: see `fleet state history NAME HOST`.",
		},
		{
			Name: "DescribeAssociationExecutionTargets", Serve: call.Handle(describeAssociationTargets),
			Note: "`OutputSourceId` is a command ID. Hosts that a failed canary held back are not listed.",
		},

		{
			Name: "DescribeInstanceAssociationsStatus", Serve: call.Handle(describeInstanceAssociations),
			Note: "Includes scheduled runs. `ExecutionDate` is that of the first run with the current result.",
		},
		{
			Name: "DescribeEffectiveInstanceAssociations", Serve: call.Handle(describeEffectiveAssociations),
			Note: "`Content` is omitted if you cannot read the document.",
		},
	}
}

var wordStart = lazyregexp.New(`([a-z0-9])([A-Z])`)

// nameFor names an association after its document, as in run-shell-script.
func nameFor(documentName string) string {
	name := strings.TrimPrefix(documentName, "AWS-")
	name = strings.ToLower(wordStart.ReplaceAllString(name, "$1-$2"))
	return cmp.Or(name[:min(len(name), objects.MaxName)], "association")
}

func createAssociation(
	ctx context.Context, c *call.Call, req *model.CreateAssociationRequest,
) (*model.CreateAssociationResult, error) {
	if req.InstanceId != "" {
		if len(req.Targets) > 0 {
			return nil, awsjson.Errorf(invalidTarget, "specify either InstanceId or Targets")
		}
		const brief = true // only the host's existence matters
		if _, err := targeting.FindNode(ctx, c, req.InstanceId, brief); err != nil {
			return nil, err
		}
		req.Targets = []ssm.Target{{Key: targeting.IDsKey, Values: []string{req.InstanceId}}}
	}
	if err := checkDocumentName(req.Name); err != nil {
		return nil, err
	}

	name := cmp.Or(req.AssociationName, nameFor(document.NameOf(req.Name)))
	const noClientToken = "" // SSM's request has none
	v, err := objects.Create(ctx, c, objects.Association, name, noClientToken, func(ch *objects.Change) error {
		if err := checkNotAssociated(ctx, c, req.Name, req.InstanceId); err != nil {
			return err
		}
		if err := ch.Tag(nil, req.Tags); err != nil {
			return awserr.Recode(err, fleet.Invalid, "InvalidTag")
		}
		wanted := shapes.Convert[model.AssociationDescription](req)
		return writeAssociation(ctx, c, ch, newVersion(), &wanted)
	})
	if err != nil {
		return nil, associationError(err)
	}

	d, err := describeNewVersion(v, "Creating")
	return &model.CreateAssociationResult{AssociationDescription: d}, err
}

// checkNotAssociated rejects a second association with the same document and InstanceId, because clients
// can use that pair in place of an association's ID.
func checkNotAssociated(ctx context.Context, c *call.Call, documentName, instance string) error {
	if instance == "" {
		return nil
	}

	const unknownID = ""
	id, err := associationIDOf(ctx, c, unknownID, documentName, instance)
	switch {
	case err == nil:
		return awsjson.Errorf("AssociationAlreadyExists", "association %s already applies %s to %s", id, documentName, instance)
	case awserr.KindOf(err) == fleet.NotFound:
		return nil
	}
	return err
}

// selectsNewest reports whether the AssociationVersion of a request refers to the newest version.
func selectsNewest(requested string, newest *fleet.DefinitionView) bool {
	return requested == "" || requested == fleet.SelectNewest || requested == fmt.Sprint(newest.Version)
}

func updateAssociation(
	ctx context.Context, c *call.Call, req *model.UpdateAssociationRequest,
) (*model.UpdateAssociationResult, error) {
	if err := checkDocumentName(req.Name); err != nil {
		return nil, err
	}

	v, err := objects.Edit(ctx, c, objects.Association, req.AssociationId, func(newest *fleet.DefinitionView, ch *objects.Change) error {
		old, err := parseVersion(newest)
		if err != nil {
			return err
		}
		// On a retry, store no new version, which would run the association again.
		if old.extras.Request == shapes.ShortDigest(c.RequestID) {
			return nil
		}
		if !selectsNewest(req.AssociationVersion, newest) {
			return awsjson.Errorf(invalidVersion, "the latest version is %d, not %.20s", newest.Version, req.AssociationVersion)
		}
		warnOfInstallation(ctx, c, newest)
		wanted := shapes.Convert[model.AssociationDescription](req)
		return writeAssociation(ctx, c, ch, old, &wanted)
	})
	if err != nil {
		return nil, associationError(err)
	}

	d, err := describeNewVersion(v, "Updating")
	return &model.UpdateAssociationResult{AssociationDescription: d}, err
}

// warnOfInstallation warns if an update replaces a version that is installing patches.
func warnOfInstallation(ctx context.Context, c *call.Call, old *fleet.DefinitionView) {
	if a, err := association.Parse(old.Bytes()); err != nil || !association.Installs(a) {
		return
	}
	if v, err := associations.State(ctx, c.API, old.Name); err == nil && associations.Rolling(v) {
		c.Warn("this update stops the current run: hosts that have not started are not patched in it")
	}
}

// describeNewVersion describes a version that was just stored, and so has no results.
func describeNewVersion(v *fleet.DefinitionView, detail string) (*model.AssociationDescription, error) {
	d, err := descriptionOf(v)
	if err == nil {
		d.Overview = &model.AssociationOverview{Status: Pending, DetailedStatus: detail}
	}
	return d, err
}

// associationIDOf returns id, or else the ID of the association that was created with a document and an InstanceId.
func associationIDOf(ctx context.Context, c *call.Call, id, documentName, instance string) (string, error) {
	if id != "" {
		return id, nil
	}
	if documentName == "" || instance == "" {
		return "", awsjson.Invalidf("specify AssociationId, or both Name and InstanceId")
	}

	all, err := objects.ListParsed(ctx, c, objects.Association, descriptionOf)
	if err != nil {
		return "", err
	}
	for _, d := range all {
		if d.InstanceId == instance && document.NameOf(d.Name) == document.NameOf(documentName) {
			return d.AssociationId, nil
		}
	}
	return "", objects.Association.NotFound(fmt.Sprintf("of %s with the InstanceId %s", documentName, instance))
}

func deleteAssociation(
	ctx context.Context, c *call.Call, req *model.DeleteAssociationRequest,
) (*model.DeleteAssociationResult, error) {
	id, err := associationIDOf(ctx, c, req.AssociationId, req.Name, req.InstanceId)
	if err != nil {
		return nil, err
	}
	return &model.DeleteAssociationResult{}, objects.Remove(ctx, c, objects.Association, id)
}

func describeAssociation(
	ctx context.Context, c *call.Call, req *model.DescribeAssociationRequest,
) (*model.DescribeAssociationResult, error) {
	id, err := associationIDOf(ctx, c, req.AssociationId, req.Name, req.InstanceId)
	if err != nil {
		return nil, err
	}
	v, err := objects.Find(ctx, c, objects.Association, id)
	if err != nil {
		return nil, err
	}

	isNewest := selectsNewest(req.AssociationVersion, v)
	if !isNewest {
		if v, err = definitions.Find(ctx, c.API, fleet.AssociationType, v.Name+":"+req.AssociationVersion); err != nil {
			return nil, awserr.Recode(err, fleet.NotFound, invalidVersion)
		}
	}

	d, err := descriptionOf(v)
	if err != nil {
		return nil, err
	}
	if isNewest {
		state, err := associations.State(ctx, c.API, v.Name)
		if err != nil {
			return nil, awserr.Recode(err, fleet.NotFound, objects.Association.Missing)
		}
		addResults(d, state, c.API.Time())
	}
	return &model.DescribeAssociationResult{AssociationDescription: d}, nil
}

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
func describeAll(ctx context.Context, c *call.Call) ([]*model.AssociationDescription, error) {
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
	for _, d := range all {
		state := byID[d.AssociationId] // zero if the association was created or deleted between the two reads
		addResults(d, &state, c.API.Time())
	}
	return all, nil
}

func listAssociations(ctx context.Context, c *call.Call, req *model.ListAssociationsRequest) (*model.ListAssociationsResult, error) {
	all, err := describeAll(ctx, c)
	if err != nil {
		return nil, err
	}

	for _, f := range req.AssociationFilterList {
		matches, err := associationFilter(ctx, c, f)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(d *model.AssociationDescription) bool { return !matches(d) })
	}

	all, next, err := listing.Page(c, all, func(d **model.AssociationDescription) string { return (*d).AssociationId })
	return &model.ListAssociationsResult{Associations: shapes.Convert[[]model.Association](all), NextToken: next}, err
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

	return func(d *model.AssociationDescription) bool {
		fields := map[string]string{
			"Name":                  d.Name,
			"AssociationId":         d.AssociationId,
			"AssociationName":       d.AssociationName,
			"AssociationStatusName": d.Overview.Status,
		}
		return f.Value == fields[f.Key]
	}, nil
}
