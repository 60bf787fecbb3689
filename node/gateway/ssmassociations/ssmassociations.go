// Package ssmassociations serves SSM's State Manager. content.go and write.go convert the content of
// associations, status.go their results, and executions.go their rollouts.
package ssmassociations

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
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
				"The association keeps its [mode](state.md#association-modes).",
		},
		{Name: "DeleteAssociation", Serve: call.Handle(deleteAssociation)},
		{
			Name: "DescribeAssociation", Serve: call.Handle(describeAssociation),
			Note: "The status is `Pending` while a host is offline or has no result, or if no host matches. " +
				"See [execution dates](aws.md#association-history).",
		},
		{
			Name: "ListAssociations", Serve: call.Handle(listAssociations),
			Note: "See [execution dates](aws.md#association-history).",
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
			Note: "Lists rollouts and [scheduled runs](aws.md#association-history).",
		},
		{
			Name: "DescribeAssociationExecutionTargets", Serve: call.Handle(describeAssociationTargets),
			Note: "`OutputSourceId` is a command ID, and absent for a run that the host started. Hosts that a failed canary held back are not listed.",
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

	update := func(newest *fleet.DefinitionView, ch *objects.Change) error {
		return prepareUpdate(ctx, c, req, newest, ch)
	}
	v, err := objects.Edit(ctx, c, objects.Association, req.AssociationId, update)
	if err != nil {
		return nil, associationError(err)
	}

	d, err := describeNewVersion(v, "Updating")
	return &model.UpdateAssociationResult{AssociationDescription: d}, err
}

// prepareUpdate records in ch the version that results from applying req to the newest one.
func prepareUpdate(
	ctx context.Context, c *call.Call, req *model.UpdateAssociationRequest, newest *fleet.DefinitionView, ch *objects.Change,
) error {
	old, err := parseVersion(newest)
	if err != nil {
		return err
	}

	isRetry := old.extras.Request == shapes.ShortDigest(c.RequestID)
	if isRetry {
		return nil // another version would run the association again
	}
	if !selectsNewest(req.AssociationVersion, newest) {
		return awsjson.Errorf(invalidVersion, "the latest version is %d, not %.20s", newest.Version, req.AssociationVersion)
	}

	warnOfInstallation(ctx, c, newest)
	wanted := shapes.Convert[model.AssociationDescription](req)
	return writeAssociation(ctx, c, ch, old, &wanted)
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
		addHostDates(ctx, c, []described{{d, state}})
	}
	return &model.DescribeAssociationResult{AssociationDescription: d}, nil
}
