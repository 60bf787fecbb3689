package ssmassociations

import (
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/association"
	"fleet/node/ssm"
)

// Convert translates an association that was exported from AWS. It does not contact a fleet, so hosts
// are not resolved, documents are not pinned, and the caller states whether Name is that of a runbook.
func Convert(exported *model.CreateAssociationRequest, isRunbook bool) (*fleet.Association, error) {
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
		return &a.Association, nil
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
	return &a.Association, nil
}
