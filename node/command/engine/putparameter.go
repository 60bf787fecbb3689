package engine

// SSM's PutParameter, as the step of a runbook.

import (
	"cmp"
	"maps"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/runbook"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// maxParameterValue is SSM's limit for the Standard tier, in bytes.
const maxParameterValue = 4096

type putParameterRequest struct {
	Name           string `json:"Name"`
	Value          string `json:"Value"`
	Type           string `json:"Type"`
	Overwrite      bool   `json:"Overwrite"`
	Description    string `json:"Description"`
	AllowedPattern string `json:"AllowedPattern"`
	Tier           string `json:"Tier"`
	DataType       string `json:"DataType"`
}

// putParameter makes a new version of a parameter the effect of this record.
func (r *runbookRun) putParameter(request runbook.Value) (none runbook.Value, _ error) {
	req, err := decodeRequest[putParameterRequest](request.Data)
	if err != nil {
		return none, err
	}
	item, err := r.nextParameterVersion(req)
	if err != nil {
		return none, err
	}
	if err := checkParameterValue(req, item, request.Origin); err != nil {
		return none, err
	}

	if err := r.setEffect(entry.KindDefine, entry.DefineV1{Items: []entry.DefineItemV1{*item}}); err != nil {
		return none, err
	}
	r.effect.Content = []byte(req.Value)
	return valueOf(map[string]any{"Version": item.Next()}, fleet.FromFleet), nil
}

// nextParameterVersion describes the version that req adds. It keeps the attributes that req omits.
func (r *runbookRun) nextParameterVersion(req *putParameterRequest) (*entry.DefineItemV1, error) {
	// Check the permission first, because the other errors reveal whether the parameter exists.
	if err := raftfsm.MayPutParameter(r.owner, req.Name); err != nil {
		return nil, err
	}

	item := &entry.DefineItemV1{
		Name:       r.storedSpelling(req.Name),
		SHA256:     fleet.Sum([]byte(req.Value)).String(),
		Attributes: map[string]string{},
	}
	if d := r.Definition(definition.Parameter, item.Name); d != nil {
		item.Expect = d.Newest().N
		maps.Copy(item.Attributes, d.Newest().Attributes) // a removal has none
	}

	exists := r.Newest(definition.Parameter, item.Name) != nil
	switch {
	case exists && !req.Overwrite:
		return nil, fleet.Errorf(fleet.Conflict, "parameter %s already exists: set Overwrite to replace its value", item.Name)
	case req.Type == definition.TypeSecureString, item.Attributes[definition.ParameterType] == definition.TypeSecureString:
		return nil, runbook.ErrStoresSecret
	}

	if req.Description != "" {
		item.Attributes[definition.ParameterDescription] = req.Description
	}
	if req.AllowedPattern != "" {
		item.Attributes[definition.ParameterPattern] = req.AllowedPattern
	}
	if req.Type == definition.TypeString {
		delete(item.Attributes, definition.ParameterType) // the default is not stored
	} else if req.Type != "" {
		item.Attributes[definition.ParameterType] = req.Type
	}
	return item, nil
}

// storedSpelling returns "name" for "/name", or the reverse, if only that parameter exists.
func (r *runbookRun) storedSpelling(name string) string {
	other := definition.OtherSpelling(name)
	if r.Newest(definition.Parameter, name) == nil && r.Newest(definition.Parameter, other) != nil {
		return other
	}
	return name
}

// checkParameterValue validates the value of a new version. origin is who could have chosen it.
func checkParameterValue(req *putParameterRequest, item *entry.DefineItemV1, origin runbook.Origin) error {
	switch {
	case cmp.Or(req.Tier, "Standard") != "Standard", cmp.Or(req.DataType, "text") != "text":
		return fleet.Errorf(fleet.Invalid, "a runbook can set only the Tier Standard and the DataType text")
	case len(req.Value) > maxParameterValue:
		return fleet.Errorf(fleet.TooLarge, "the value has %d bytes; the limit is %d", len(req.Value), maxParameterValue)
	case origin == fleet.FromHost && item.Attributes[definition.ParameterPattern] == "":
		// Other hosts trust parameters, so one stolen host must not be able to store just any text.
		return fleet.Errorf(fleet.Invalid, "a value from a host requires an AllowedPattern, in the step or on the parameter")
	}

	return definition.Of(definition.Parameter).Check(item.Name, []byte(req.Value), item.Attributes)
}

// planParameter adds a step that stores a parameter to the subject of an approval.
func (r *runbookRun) planParameter(p *plan, step string, s *runbook.Step, scope runbook.Scope) {
	task := &fleet.WindowTask{Document: runbook.PutParameter, Parameters: map[string][]string{}}

	_, request, unknown := s.Call(scope)
	fields, _ := request.Data.(map[string]any) // nil if the inputs are not known yet
	for name, data := range fields {
		task.Parameters[name] = runbook.Value{Data: data}.Texts()
	}
	r.planCommand(p, step, task, nil, unknown)
}
