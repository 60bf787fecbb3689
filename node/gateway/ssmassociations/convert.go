package ssmassociations

import (
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/association"
	"fleet/node/spec/notification"
	"fleet/node/ssm"
)

// A Converted association comes with those warnings of CreateAssociation that need no document.
type Converted struct {
	Association  *fleet.Association
	Destinations notification.Destinations
	Notes        []string
}

// Convert translates an association that was exported from AWS. It does not contact a fleet, so hosts
// are not resolved, documents are not pinned, and the caller states whether Name is that of a runbook.
func Convert(exported *model.CreateAssociationRequest, isRunbook bool) (*Converted, error) {
	v, err := convert(exported, isRunbook)
	if err != nil {
		return nil, err
	}

	name, _, parameters := v.task()
	c := &Converted{Association: &v.Association, Notes: append(v.limitNotes(), runspec.PatchNotes(name, parameters)...)}
	switch {
	case exported.OutputLocation == nil:
	case isRunbook:
		c.Notes = append(c.Notes, runbookOutputNote)
	default:
		c.Destinations = shapes.Convert[notification.Destinations](exported.OutputLocation.S3Location)
	}
	return c, nil
}

func convert(exported *model.CreateAssociationRequest, isRunbook bool) (*storedVersion, error) {
	req := shapes.Convert[*model.AssociationDescription](exported)
	if req.SyncCompliance == "MANUAL" {
		return nil, awserr.Unsupported("SyncCompliance=MANUAL").WithHint("remove that key: compliance follows the result of each run")
	}

	a := newVersion()
	a.Mode = fleet.ModeSSM
	a.setOptions(req)
	if _, err := a.setTask(newVersion(), req); err != nil {
		return nil, err
	}
	if a.hasShortTimeout() {
		a.Parameters = runspec.WithTimeout(a.Parameters)
	}
	if isRunbook {
		a.Runbook = a.Document
		a.Document = ""
		a.TargetParameter = req.AutomationTargetParameterName
	}
	if association.Installs(&a.Association) { // SSM's defaults would reboot all hosts at once
		a.MaxConcurrency = req.MaxConcurrency
		a.MaxErrors = req.MaxErrors
	}

	if association.IsTargetless(&a.Association) {
		return a, nil
	}
	if req.InstanceId != "" && len(req.Targets) == 0 {
		req.Targets = []ssm.Target{{Key: targeting.IDsKey, Values: []string{req.InstanceId}}}
	}
	if isRunbook && hasOnlyKey(req.Targets, parameterValuesKey) {
		req.Targets[0].Key = targeting.IDsKey
	}
	target, err := targeting.FromSSM(req.Targets)
	if err != nil {
		return nil, err
	}
	a.Targets = []fleet.WindowTarget{target}
	return a, nil
}
