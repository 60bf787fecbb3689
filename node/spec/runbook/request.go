package runbook

// This file builds the requests of steps that call the fleet's API. An input can refer to earlier
// results, so each value has an Origin: a person, the fleet or a host, from most to least trusted.
// A request that changes something limits those origins, so that a compromised host cannot use its
// output to choose which labels or parameters a run writes.

import (
	"maps"
	"slices"

	"fleet/node/fleet"
)

// callSettings are the inputs that configure the step itself. All others are fields of the request.
var callSettings = []string{"Service", "Api", "PropertySelector", "DesiredValues"}

// SetsLabels reports whether a step adds labels in every run.
func (s *Step) SetsLabels() bool {
	return s.Action == ActionTags || s.Inputs["Api"] == AddTags
}

// Tags returns the input Tags of a step that sets labels. Unlike Call, it needs no other input to be known.
func (s *Step) Tags(scope Scope) (any, error) {
	e := &evaluator{scope: scope}
	tags := e.value(e.selectInput(s.Inputs, "Tags"))
	return tags.Data, e.err
}

// Call returns the operation of an ActionAPI, ActionAssert or ActionWait step, and its request.
// For ActionTags, that is AddTags with ResourceIds in place of ResourceId.
func (s *Step) Call(scope Scope) (api string, request Value, err error) {
	e := &evaluator{scope: scope} // it keeps the first error in e.err
	api = e.evalTrustedScalar(e.selectInput(s.Inputs, "Api"))
	if s.Action == ActionTags {
		api = AddTags
	}

	changesLabels := api == AddTags || api == RemoveTags
	fields := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
		if slices.Contains(callSettings, key) {
			continue
		}

		v := e.value(e.selectInput(s.Inputs, key))
		switch {
		case changesLabels && key == "ResourceId":
			v.Data = e.host(verbatim(v)) // v is already evaluated; e.host checks its origin
		case key == "ResourceIds":
			v.Data = e.resourceIDs(s)
		case api == PutParameter && key != "Value":
			// A host can supply a parameter's value, but not its name or settings.
			e.rejectFromHost(v.Origin)
		case changesLabels:
			e.requirePerson(v.Origin)
		}
		fields[key] = v.Data
		request.Origin = max(request.Origin, v.Origin) // that of the least trusted field
	}
	if e.err != nil {
		return "", Value{}, e.err
	}

	// In SSM, this action tags EC2 instances by default. Here, every host is a managed instance.
	if kind := fields["ResourceType"]; s.Action == ActionTags && (kind == nil || kind == "EC2") {
		fields["ResourceType"] = "ManagedInstance"
	}
	request.Data = fields
	return api, request, nil
}

// rejectFromHost fails if a host could have chosen the current input.
func (e *evaluator) rejectFromHost(origin Origin) {
	if origin == fleet.FromHost {
		e.fail("a value from a host cannot be used here")
	}
}

// resourceIDs evaluates ResourceIds item by item, so that each host is checked with its own origin.
func (e *evaluator) resourceIDs(s *Step) (hosts []any) {
	for _, item := range e.items(s.Inputs["ResourceIds"]) {
		hosts = append(hosts, e.host(item))
	}
	if len(hosts) == 0 || len(hosts) > MaxTargets {
		e.fail("expected 1 to %d hosts", MaxTargets)
	}
	return hosts
}
