package ssmassociations

// This file builds the next version of an association from an SSM request.
//
// SSM clients cannot see fleet's own fields, such as canaries, so the new version starts as a copy of the
// old one. Clients such as Terraform expect to read back exactly what they sent, so details that fleet's
// format lacks are stored beside it, as its "extras".
//
// An association either follows the updates of its documents, or "pins" them: it records the version
// that each reference resolved to, and keeps running that version.

import (
	"bytes"
	"cmp"
	"context"
	"reflect"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// writeAssociation applies req to old, and stores the resulting version in ch.
func writeAssociation(
	ctx context.Context, c *call.Call, ch *objects.Change, old *storedVersion, req *model.AssociationDescription,
) (err error) {
	if req.SyncCompliance == "MANUAL" {
		return awserr.Unsupported("SyncCompliance=MANUAL").WithHint("omit it: compliance follows the result of each run")
	}

	shown := old.describe()
	req.Name = cmp.Or(req.Name, shown.Name)
	next := &storedVersion{Association: old.Association, extras: extrasOfRequest(req, shown, c.RequestID)}

	// The order matters: setTask chooses the document, which the later steps inspect.
	next.setOptions(req)
	pins, err := next.setTask(old, req)
	if err != nil {
		return err
	}
	if err := next.setRunbook(ctx, c, req); err != nil {
		return err
	}
	next.setMode(old)
	if err := next.setPatchDefaults(ctx, c, old); err != nil {
		return err
	}

	// setOptions replaced omitted limits with SSM's default of 100%. For a patch installation, that would
	// reboot all hosts at once, so leave them empty, which selects fleet's defaults.
	if association.Installs(&next.Association) {
		next.MaxConcurrency, next.MaxErrors = req.MaxConcurrency, req.MaxErrors
	}
	for _, note := range next.limitNotes() {
		c.Report(note)
	}

	if err := next.resolve(ctx, c, old, req.Targets, pins); err != nil {
		return err
	}

	c.Warn(runspec.ValueNotes(definitions.Store(ctx, c.API), &association.Rollout(&next.Association).Tasks[0])...)

	output := shapes.ValueOr(req.OutputLocation, model.InstanceAssociationOutputLocation{})
	destinations, err := runspec.DestinationsOf(ctx, c, output.S3Location, association.RunsOnHosts(&next.Association))
	if err != nil {
		return err
	}
	ch.Annotate(notification.DestinationsKey(""), destinations)

	ch.Content, err = association.Encode(&next.Association)
	if err != nil {
		return err
	}

	// Terraform sends SyncCompliance only when it changes, so an update of something else must not clear it.
	changesOtherFields := !bytes.Equal(ch.Content, old.view.Bytes()) || req.AssociationName != shown.AssociationName
	if changesOtherFields {
		next.extras.SyncCompliance = cmp.Or(req.SyncCompliance, shown.SyncCompliance)
	}

	ch.Rename(req.AssociationName)
	ch.Annotate(extrasAnnotation, next.extras)
	const noNewOwner = "" // a service account that owns the association remains its owner
	ch.Attributes = definitions.OwnerAttributes(old.view, noNewOwner)
	return objects.AssignOwner(ctx, c, old.view, ch)
}

// extrasOfRequest returns what must be stored so that a client reads req back unchanged. shown describes
// the previous version.
func extrasOfRequest(req, shown *model.AssociationDescription, requestID string) associationExtras {
	extras := associationExtras{
		Unnamed:            req.AssociationName == "",
		LatestBuiltIn:      req.DocumentVersion == fleet.SelectNewest,
		InstanceId:         cmp.Or(req.InstanceId, shown.InstanceId),
		DefaultConcurrency: req.MaxConcurrency == "",
		DefaultErrors:      req.MaxErrors == "",
		SyncCompliance:     req.SyncCompliance,
		Role:               req.AssociationDispatchAssumeRole,
		Output:             req.OutputLocation,
		Request:            shapes.ShortDigest(requestID),
	}
	if documentToRun(req.Name) != req.Name {
		extras.DocumentARN = req.Name
	}
	return extras
}

// setOptions replaces the schedule, rate control and severity with those in req. It preserves
// fleet-specific values that SSM clients cannot see.
func (v *storedVersion) setOptions(req *model.AssociationDescription) {
	v.Schedule = cmp.Or(strings.TrimSpace(req.ScheduleExpression), fleet.ScheduleOnce)
	v.ScheduleOffset = shapes.ValueOr(req.ScheduleOffset, 0)
	v.ApplyOnlyAtCronInterval = req.ApplyOnlyAtCronInterval
	v.ContinueFrom = "" // in SSM, an update runs at once
	if !strings.HasPrefix(strings.ToLower(v.Schedule), "cron") {
		v.ScheduleTimezone = ""
	}

	// An empty limit means fleet's own default, which stays unless the client sets a limit. Any
	// other limit that the client omits returns to SSM's default.
	if req.MaxConcurrency != "" || v.MaxConcurrency != "" {
		v.MaxConcurrency = cmp.Or(req.MaxConcurrency, noLimit)
	}
	if req.MaxErrors != "" || v.MaxErrors != "" {
		v.MaxErrors = cmp.Or(req.MaxErrors, noLimit)
	}

	// describe hides ownSeverity from clients, so omitting the severity must not clear that value.
	if req.ComplianceSeverity != "" || v.ComplianceSeverity != ownSeverity {
		v.ComplianceSeverity = req.ComplianceSeverity
	}
}

// resolve sets the targets that a client sent, and pins the documents. pins are those of old that remain valid.
func (v *storedVersion) resolve(
	ctx context.Context, c *call.Call, old *storedVersion, sent []ssm.Target, pins map[string]fleet.DocumentPin,
) (err error) {
	// For a runbook, a client can list the hosts as the values of a parameter. Store them as host IDs,
	// and note the original key for describe.
	if len(sent) == 0 {
		v.extras.ParameterValues = old.extras.ParameterValues
	} else if v.Runbook != "" && hasOnlyKey(sent, parameterValuesKey) {
		v.extras.ParameterValues = true
		sent = []ssm.Target{{Key: targeting.IDsKey, Values: sent[0].Values}}
	}

	// associations.Resolve both pins documents and resolves host names. Hosts that the request does not
	// change must be hidden from it, because a name may refer to another host by now. Those are the
	// canary hosts and, if keepTargets is set, the targets. Both are restored after the call.
	targetless := association.IsTargetless(&v.Association)
	keepTargets := !targetless && old.canKeepTargets(sent)
	switch {
	case targetless:
		v.Targets = nil
	case keepTargets:
		v.Targets = []fleet.WindowTarget{{All: true}} // a placeholder, because Resolve requires a target
	default:
		target, err := targeting.FromSSM(sent)
		if err != nil {
			return awserr.Recode(err, fleet.Invalid, invalidTarget)
		}
		v.Targets = []fleet.WindowTarget{target}
	}

	v.CanaryHosts = nil
	notes, err := associations.Resolve(ctx, c.API, windows.PinnedStore(definitions.Store(ctx, c.API), pins), &v.Association, c.API.Time())
	if err != nil {
		return err
	}

	// Restore the hosts that were hidden from Resolve.
	v.CanaryHosts = old.CanaryHosts
	if keepTargets {
		v.Targets = old.Targets
		v.extras.Targets = old.extras.Targets
	} else {
		v.extras.Targets = targeting.NewSpelling(sent, v.targets())
	}
	c.Warn(notes...)
	runspec.WarnOfPins(c, old.Pinned, v.Pinned, v.FollowDocuments)
	return nil
}

// canKeepTargets reports whether a has targets that remain valid for an update with the targets in
// sent. That is the case if the client omits them, or sends back what it was shown.
func (v *storedVersion) canKeepTargets(sent []ssm.Target) bool {
	if len(v.Targets) == 0 {
		return false
	}
	if targeting.UsesResourceGroup(sent) {
		return false // the same group name may select other hosts by now
	}
	shown := v.extras.Targets.Or(v.targets())
	return len(sent) == 0 || reflect.DeepEqual(sent, shown)
}

// associationError adds an SSM error code to an error from the operator library or the leader.
// The code depends on the field name at the start of the message.
func associationError(err error) error {
	kind := awserr.KindOf(err)
	field := firstField(err)

	var code string
	switch {
	case kind == fleet.TooLarge && fleet.TooManyOfType.In(err):
		code = "AssociationLimitExceeded"
	case kind == fleet.TooLarge && fleet.VersionInUse.In(err):
		code = "AssociationVersionLimitExceeded"
	case kind != fleet.Invalid && kind != fleet.NotFound:
		return err
	case strings.HasPrefix(field, "Schedule"), field == "ApplyOnlyAtCronInterval":
		code = "InvalidSchedule"
	case field == "Targets":
		code = invalidTarget
	case field != "Document" && field != "Runbook" && field != "TargetParameter":
		return err

	// The remaining errors are about the document or runbook, and are either Invalid or NotFound.
	case kind == fleet.Invalid:
		code = invalidParameters
	case fleet.NoSuchVersion.In(err):
		code = "InvalidDocumentVersion"
	default:
		code = objects.Document.Missing
	}
	return awserr.Recode(err, kind, code)
}

// firstField returns the first field that a validation error names, or "".
func firstField(err error) string {
	for field := range window.Fields(err) {
		return field
	}
	return ""
}
