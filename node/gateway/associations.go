package gateway

// State Manager's operations on associations. association_content.go converts their content,
// association_status.go their results, and association_executions.go their rollouts.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/ssm"
)

func associationOperations() []operation {
	const (
		settings = "Name DocumentVersion Parameters Targets AssociationName ScheduleExpression ScheduleOffset ApplyOnlyAtCronInterval " +
			"MaxConcurrency MaxErrors ComplianceSeverity SyncCompliance OutputLocation"
		inert = "AssociationDispatchAssumeRole"
	)

	return []operation{
		{
			Name: "CreateAssociation", Serve: handle((*call).createAssociation), Uses: settings + " InstanceId Tags", Inert: inert,
			Note: "`at()`, `{{ssm:...}}` in most parameter values and `SyncCompliance=MANUAL` are rejected, " +
				"and hosts collect inventory types that are `Disabled`. " + destinationsNote,
		},
		{
			Name: "UpdateAssociation", Serve: handle((*call).updateAssociation),
			Uses: settings + " AssociationId AssociationVersion", Inert: inert,
			Note: "Omitted fields are cleared, except `Name`, `Targets`, `SyncCompliance` and what only fleet has, such as canaries. " +
				"If the rollout exceeds `MaxErrors`, hosts keep the previous version.",
		},
		{Name: "DeleteAssociation", Serve: handle((*call).deleteAssociation), Uses: "AssociationId Name InstanceId"},
		{
			Name: "DescribeAssociation", Serve: handle((*call).describeAssociation), Uses: "AssociationId AssociationVersion Name InstanceId",
			Note: "The status is `Pending` while a host is offline or has no result, or if no host matches. Execution dates are those of the last rollout.",
		},
		{
			Name: "ListAssociations", Serve: handle((*call).listAssociations), Uses: "AssociationFilterList",
			Note: "`LastExecutionDate` and its filters refer to the last rollout, not to scheduled runs.",
		},
		{
			Name: "ListAssociationVersions", Serve: handle((*call).listAssociationVersions), Uses: "AssociationId",
			Note: "The last 100 versions are kept. All show the current `AssociationName`.",
		},

		{
			Name: "StartAssociationsOnce", Serve: handle((*call).startAssociations), Uses: "AssociationIds",
			Note: "It fails if an association is paused, or if its running rollout does not end within 20 seconds.",
		},
		{
			Name: "DescribeAssociationExecutions", Serve: handle((*call).describeAssociationExecutions), Uses: "AssociationId Filters",
			Note: "Lists the rollouts of changes and of `StartAssociationsOnce`. Hosts record their scheduled runs themselves: see `fleet state history NAME HOST`.",
		},
		{
			Name: "DescribeAssociationExecutionTargets", Serve: handle((*call).describeAssociationTargets),
			Uses: "AssociationId ExecutionId Filters",
			Note: "`OutputSourceId` is a command ID. Hosts that a failed canary held back are not listed.",
		},

		{
			Name: "DescribeInstanceAssociationsStatus", Serve: handle((*call).describeInstanceAssociations), Uses: "InstanceId",
			Note: "Includes scheduled runs. `ExecutionDate` is that of the first run with the current result.",
		},
		{
			Name: "DescribeEffectiveInstanceAssociations", Serve: handle((*call).describeEffectiveAssociations), Uses: "InstanceId",
			Note: "`Content` is omitted if you cannot read the document.",
		},
	}
}

var associationWordStart = lazyregexp.New(`([a-z0-9])([A-Z])`)

// associationNameFor names an association after its document, as in run-shell-script.
func associationNameFor(documentName string) string {
	name := strings.TrimPrefix(documentName, "AWS-")
	name = strings.ToLower(associationWordStart.ReplaceAllString(name, "$1-$2"))
	return cmp.Or(name[:min(len(name), maxName)], "association")
}

func (c *call) createAssociation(ctx context.Context, req *model.CreateAssociationRequest) (*model.CreateAssociationResult, error) {
	if req.InstanceId != "" {
		if len(req.Targets) > 0 {
			return nil, awsjson.Errorf(associationInvalidTarget, "specify either InstanceId or Targets")
		}
		if _, err := c.node(ctx, req.InstanceId, true); err != nil {
			return nil, err
		}
		req.Targets = []ssm.Target{{Key: idsKey, Values: []string{req.InstanceId}}}
	}
	if err := checkAssociationDocumentName(req.Name); err != nil {
		return nil, err
	}

	name := cmp.Or(req.AssociationName, associationNameFor(document.NameOf(req.Name)))
	v, err := c.create(ctx, associationKind, name, "", func(ch *change) error {
		if req.InstanceId != "" {
			id, err := c.associationIDOf(ctx, "", req.Name, req.InstanceId)
			if err == nil {
				return awsjson.Errorf("AssociationAlreadyExists",
					"association %s already applies %s to %s", id, req.Name, req.InstanceId)
			}
			if kindOf(err) != fleet.NotFound {
				return err
			}
		}
		if err := ch.tag(nil, req.Tags); err != nil {
			return recode(err, fleet.Invalid, "InvalidTag")
		}
		return c.writeAssociation(ctx, ch, newAssociationVersion(), new(convert[model.AssociationDescription](req)))
	})
	if err != nil {
		return nil, associationError(err)
	}

	d, err := changedAssociation(v, "Creating")
	return &model.CreateAssociationResult{AssociationDescription: d}, err
}

func (c *call) updateAssociation(ctx context.Context, req *model.UpdateAssociationRequest) (*model.UpdateAssociationResult, error) {
	if err := checkAssociationDocumentName(req.Name); err != nil {
		return nil, err
	}

	v, err := c.edit(ctx, associationKind, req.AssociationId, func(newest *fleet.DefinitionView, ch *change) error {
		old, err := parseAssociationVersion(newest)
		if err != nil {
			return err
		}
		// On a retry, store no new version, which would run the association again.
		if old.extras.Request == shortDigest(c.requestID) {
			return nil
		}
		if !slices.Contains([]string{"", fleet.SelectNewest, fmt.Sprint(newest.Version)}, req.AssociationVersion) {
			return awsjson.Errorf(associationInvalidVersion, "the latest version is %d, not %.20s", newest.Version, req.AssociationVersion)
		}
		c.warnOfInstallation(ctx, newest)
		return c.writeAssociation(ctx, ch, old, new(convert[model.AssociationDescription](req)))
	})
	if err != nil {
		return nil, associationError(err)
	}

	d, err := changedAssociation(v, "Updating")
	return &model.UpdateAssociationResult{AssociationDescription: d}, err
}

// warnOfInstallation warns if an update replaces a version that is installing patches.
func (c *call) warnOfInstallation(ctx context.Context, old *fleet.DefinitionView) {
	if a, err := association.Parse(old.Bytes()); err != nil || !association.Installs(a) {
		return
	}
	if v, err := associations.State(ctx, c.api, old.Name); err == nil && associations.Rolling(v) {
		c.warn("this update stops the current run: hosts that have not started are not patched in it")
	}
}

// changedAssociation describes a version that was just stored, and so has no results.
func changedAssociation(v *fleet.DefinitionView, detail string) (*model.AssociationDescription, error) {
	d, err := associationDescriptionOf(v)
	if err == nil {
		d.Overview = &model.AssociationOverview{Status: associationPending, DetailedStatus: detail}
	}
	return d, err
}

// associationIDOf returns id, or else the ID of the association that was created with a document and an InstanceId.
func (c *call) associationIDOf(ctx context.Context, id, documentName, instance string) (string, error) {
	if id != "" {
		return id, nil
	}
	if documentName == "" || instance == "" {
		return "", awsjson.Invalidf("specify AssociationId, or both Name and InstanceId")
	}

	all, err := listParsed(ctx, c, associationKind, associationDescriptionOf)
	for _, d := range all {
		if d.InstanceId == instance && document.NameOf(d.Name) == document.NameOf(documentName) {
			return d.AssociationId, nil
		}
	}
	return "", cmp.Or(err, associationKind.notFound(fmt.Sprintf("of %s with the InstanceId %s", documentName, instance)))
}

func (c *call) deleteAssociation(ctx context.Context, req *model.DeleteAssociationRequest) (*model.DeleteAssociationResult, error) {
	id, err := c.associationIDOf(ctx, req.AssociationId, req.Name, req.InstanceId)
	if err != nil {
		return nil, err
	}
	return &model.DeleteAssociationResult{}, c.remove(ctx, associationKind, id)
}

func (c *call) describeAssociation(ctx context.Context, req *model.DescribeAssociationRequest) (*model.DescribeAssociationResult, error) {
	id, err := c.associationIDOf(ctx, req.AssociationId, req.Name, req.InstanceId)
	if err != nil {
		return nil, err
	}
	v, err := c.find(ctx, associationKind, id)
	if err != nil {
		return nil, err
	}

	isNewest := slices.Contains([]string{"", fleet.SelectNewest, fmt.Sprint(v.Version)}, req.AssociationVersion)
	if !isNewest {
		if v, err = definitions.Find(ctx, c.api, fleet.AssociationType, v.Name+":"+req.AssociationVersion); err != nil {
			return nil, recode(err, fleet.NotFound, associationInvalidVersion)
		}
	}

	d, err := associationDescriptionOf(v)
	if err == nil && isNewest {
		var state *fleet.AssociationView
		if state, err = associations.State(ctx, c.api, v.Name); err == nil {
			addAssociationResults(d, state, c.api.Time())
		}
	}
	return &model.DescribeAssociationResult{AssociationDescription: d}, recode(err, fleet.NotFound, associationKind.missing)
}

// associationVersions returns the kept versions of an association, oldest first.
func (c *call) associationVersions(ctx context.Context, id string, contents bool) ([]fleet.DefinitionView, error) {
	name, err := c.nameOf(ctx, associationKind, id)
	if err != nil {
		return nil, err
	}

	found, err := c.api.Definitions(ctx, fleet.DescribeDefinitionsRequest{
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
		return nil, associationKind.notFound(id)
	}
	return all, nil
}

func (c *call) listAssociationVersions(ctx context.Context, req *model.ListAssociationVersionsRequest) (*model.ListAssociationVersionsResult, error) {
	all, err := c.associationVersions(ctx, req.AssociationId, true)
	if err != nil {
		return nil, err
	}

	// All versions are shown with the annotations of the newest, such as its name.
	annotations := all[len(all)-1].Annotations
	all, next, err := page(c, all, func(v *fleet.DefinitionView) string { return fmt.Sprintf("%010d", v.Version) })
	result := &model.ListAssociationVersionsResult{NextToken: next}
	for _, v := range all {
		v.Annotations = annotations
		d, err := associationDescriptionOf(&v)
		if err != nil {
			return nil, err
		}
		info := convert[model.AssociationVersionInfo](d)
		info.CreatedDate = timeOf(v.Modified)
		result.AssociationVersions = append(result.AssociationVersions, info)
	}
	return result, err
}

func (c *call) listAssociations(ctx context.Context, req *model.ListAssociationsRequest) (*model.ListAssociationsResult, error) {
	var states []fleet.AssociationView
	statesRead := make(chan error, 1)
	go func() {
		var err error
		states, err = associations.List(ctx, c.api)
		statesRead <- err
	}()
	all, err := listParsed(ctx, c, associationKind, associationDescriptionOf)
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
		addAssociationResults(d, new(byID[d.AssociationId]), c.api.Time())
	}

	for _, f := range req.AssociationFilterList {
		matches, err := c.associationFilter(ctx, f)
		if err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(d *model.AssociationDescription) bool { return !matches(d) })
	}

	all, next, err := page(c, all, func(d **model.AssociationDescription) string { return (*d).AssociationId })
	return &model.ListAssociationsResult{Associations: convert[[]model.Association](all), NextToken: next}, err
}

func (c *call) associationFilter(ctx context.Context, f model.AssociationFilter) (matches func(*model.AssociationDescription) bool, err error) {
	var (
		at    ssm.Time
		hosts []fleet.AssociationHost
	)
	switch f.Key {
	case "LastExecutedBefore", "LastExecutedAfter":
		at, err = associationFilterTime(f.Key, f.Value)
	case "InstanceId":
		hosts, err = c.associationsOfHost(ctx, f.Value)
		if kindOf(err) == fleet.NotFound {
			err = nil // an unknown host matches nothing
		}
	}

	return func(d *model.AssociationDescription) bool {
		switch f.Key {
		case "LastExecutedBefore":
			return d.LastExecutionDate != 0 && d.LastExecutionDate < at
		case "LastExecutedAfter":
			return d.LastExecutionDate > at
		case "InstanceId":
			return slices.ContainsFunc(hosts, func(h fleet.AssociationHost) bool { return association.ID(h.Name) == d.AssociationId })
		case "ResourceGroupName":
			return slices.ContainsFunc(d.Targets, func(t ssm.Target) bool {
				return t.Key == groupKey && slices.Contains(t.Values, f.Value)
			})
		}
		fields := map[string]string{
			"Name":                  d.Name,
			"AssociationId":         d.AssociationId,
			"AssociationName":       d.AssociationName,
			"AssociationStatusName": d.Overview.Status,
		}
		return f.Value == fields[f.Key]
	}, err
}
