package ssmassociations

// This file converts fleet's stored format of an association to SSM's description. write.go converts
// in the other direction.
//
// Each format has fields that the other lacks, and a round trip must preserve both kinds. Clients such
// as Terraform expect to read back exactly what they sent, so SSM's extra fields are stored in an
// annotation. SSM clients cannot see fleet's extra fields, such as canaries, so an update starts from
// a copy of the old version.
//
// An association either follows the updates of its documents, or "pins" them: it records the version
// that each reference resolved to, and keeps running that version.

import (
	"fmt"
	"reflect"

	"fleet/node/fleet"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/notification"
	"fleet/node/ssm"
)

const (
	extrasAnnotation = "Association"

	// noLimit is SSM's default for MaxConcurrency and MaxErrors.
	noLimit = "100%"

	// ownSeverity is a severity that SSM's associations cannot have.
	ownSeverity = "INFORMATIONAL"

	invalidTarget     = "InvalidTarget"
	invalidVersion    = "InvalidAssociationVersion"
	invalidParameters = "InvalidParameters"
)

// associationExtras holds request fields that fleet's association format does not store, but
// that clients expect to read back unchanged.
type associationExtras struct {
	Unnamed            bool               `json:",omitzero"` // the client omitted AssociationName
	DocumentARN        string             `json:",omitzero"` // the Name that the client sent, if documentToRun changes it
	LatestBuiltIn      bool               `json:",omitzero"` // DocumentVersion was $LATEST
	InstanceId         string             `json:",omitzero"`
	Targets            targeting.Spelling `json:",omitzero"` // the targets as the client wrote them
	DefaultConcurrency bool               `json:",omitzero"` // the client omitted MaxConcurrency
	DefaultErrors      bool               `json:",omitzero"` // the client omitted MaxErrors
	SyncCompliance     string             `json:",omitzero"`
	Role               string             `json:",omitzero"`

	ParameterValues bool `json:",omitzero"` // the client listed the hosts under parameterValuesKey
	AddedTimeout    bool `json:",omitzero"` // the gateway added SSM's timeout to the parameters

	Output *model.InstanceAssociationOutputLocation `json:",omitzero"`

	Request string // digest of the last change's request ID, to detect retries
}

// A storedVersion is a stored version with its parsed content.
type storedVersion struct {
	fleet.Association
	view   *fleet.DefinitionView
	extras associationExtras
}

// newVersion returns what a new association starts from: SSM's rate control, without a canary.
func newVersion() *storedVersion {
	return &storedVersion{
		Association: fleet.Association{Canary: new(0), MaxConcurrency: noLimit, MaxErrors: noLimit},
		view:        &fleet.DefinitionView{},
	}
}

func parseVersion(v *fleet.DefinitionView) (*storedVersion, error) {
	a, err := association.Parse(v.Bytes())
	if err != nil {
		return nil, objects.Association.Unreadable(v, err)
	}
	return &storedVersion{*a, v, objects.Annotation[associationExtras](v, extrasAnnotation)}, nil
}

func descriptionOf(v *fleet.DefinitionView) (*model.AssociationDescription, error) {
	a, err := parseVersion(v)
	if err != nil {
		return nil, err
	}
	return a.describe(), nil
}

// task returns the document and parameters that SSM would need for the same effect.
// The version is empty if the association follows a version label.
func (v *storedVersion) task() (name, version string, parameters map[string][]string) {
	task := &fleet.WindowTask{Script: v.Script, Patch: v.Patch, Document: v.Document, Runbook: v.Runbook, Parameters: v.Parameters}
	reference, parameters := runspec.CommandOf(task)
	name, version = fleet.CutSelector(reference)
	switch pin, pinned := v.Pinned[reference]; {
	case pinned: // report the number: a client would send $DEFAULT back in an update, which would unpin the document
		version = fmt.Sprint(pin.Version)
	case version == "" && v.extras.LatestBuiltIn && definition.BuiltIn(name):
		version = fleet.SelectNewest
	case version == "":
		version = fleet.SelectDefault
	case version[0] != '$' && !objects.IsVersionNumber(version):
		version = ""
	}
	return name, version, parameters
}

// targets converts the association's targets to SSM's format. SSM cannot express a union of
// selections, so the keys of each selection after the first get the prefix "fleet:orN:".
// targeting.SelectorOf rejects those keys on purpose, so that a client that sends them back gets an
// error instead of different hosts.
func (v *storedVersion) targets() (all []ssm.Target) {
	for i, alternative := range v.Targets {
		for _, t := range targeting.ToSSM(alternative) {
			if i > 0 {
				t.Key = fmt.Sprintf("fleet:or%d:%s", i, t.Key)
			}
			all = append(all, t)
		}
	}
	return all
}

// describe converts the version to SSM's format. It omits defaults that the client did not
// set, because Terraform would report them as drift.
func (v *storedVersion) describe() *model.AssociationDescription {
	unless := func(omit bool, value string) string {
		if omit {
			return ""
		}
		return value
	}

	x := &v.extras
	d := &model.AssociationDescription{
		AssociationId:                 association.ID(v.view.Name),
		AssociationName:               unless(x.Unnamed, objects.SSMName(v.view)),
		AssociationVersion:            fmt.Sprint(v.view.Version),
		Date:                          objects.CreatedAt(v.view),
		LastUpdateAssociationDate:     shapes.TimeOf(v.view.Modified),
		Targets:                       x.Targets.Or(v.targets()),
		ScheduleExpression:            unless(v.Schedule == fleet.ScheduleOnce, v.Schedule),
		ApplyOnlyAtCronInterval:       v.ApplyOnlyAtCronInterval,
		MaxConcurrency:                unless(x.DefaultConcurrency && v.MaxConcurrency == noLimit, v.MaxConcurrency),
		MaxErrors:                     unless(x.DefaultErrors && v.MaxErrors == noLimit, v.MaxErrors),
		ComplianceSeverity:            unless(v.ComplianceSeverity == ownSeverity, v.ComplianceSeverity),
		SyncCompliance:                x.SyncCompliance,
		AssociationDispatchAssumeRole: x.Role,
		OutputLocation:                x.Output,
		AutomationTargetParameterName: v.TargetParameter,
	}

	// Where several forms of a request are stored alike, restore the one that the client used.
	d.Name, d.DocumentVersion, d.Parameters = v.task()
	if x.AddedTimeout {
		runspec.HideTimeout(d.Parameters)
	}
	if documentToRun(x.DocumentARN) == d.Name {
		d.Name = x.DocumentARN
	}
	if stored := v.view.Annotations[notification.DestinationsKey("")]; stored != "" { // a folder can set them too
		location := shapes.Convert[*model.S3OutputLocation](notification.ParseDestinations(stored))
		d.OutputLocation = &model.InstanceAssociationOutputLocation{S3Location: location}
	}
	if v.ScheduleOffset != 0 {
		d.ScheduleOffset = &v.ScheduleOffset
	}
	onlyInstance := []ssm.Target{{Key: targeting.IDsKey, Values: []string{x.InstanceId}}}
	if reflect.DeepEqual(d.Targets, onlyInstance) {
		d.InstanceId = x.InstanceId
	}
	if x.ParameterValues && hasOnlyKey(d.Targets, targeting.IDsKey) {
		d.Targets = []ssm.Target{{Key: parameterValuesKey, Values: d.Targets[0].Values}}
	}
	return d
}
