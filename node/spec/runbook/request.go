package runbook

import (
	"maps"
	"slices"

	"fleet/node/fleet"
)

// Call returns the operation of an ActionAPI, ActionAssert or ActionWait step, and its request.
// For ActionTags, that is AddTags with ResourceIds in place of ResourceId.
func (s *Step) Call(scope Scope) (api string, request Value, err error) {
	e := &evaluator{scope: scope}
	api = e.evalTrustedScalar(e.selectInput(s.Inputs, "Api"))
	if s.Action == ActionTags {
		api = AddTags
	}

	changes := api == AddTags || api == RemoveTags
	fields := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
		if slices.Contains([]string{"Service", "Api", "PropertySelector", "DesiredValues"}, key) {
			continue
		}

		v := e.value(e.selectInput(s.Inputs, key))
		switch {
		case changes && key == "ResourceId":
			v.Data = e.host(verbatim(v))
		case key == "ResourceIds":
			v.Data = e.resourceIDs(s)
		case api == PutParameter && key != "Value":
			e.rejectFromHost(v.Origin)
		case changes:
			e.requirePerson(v.Origin)
		}
		fields[key] = v.Data
		request.Origin = max(request.Origin, v.Origin)
	}
	if e.err != nil {
		return "", Value{}, e.err
	}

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

func (e *evaluator) resourceIDs(s *Step) (hosts []any) {
	for _, item := range e.items(s.Inputs["ResourceIds"]) {
		hosts = append(hosts, e.host(item))
	}
	if len(hosts) == 0 || len(hosts) > MaxTargets {
		e.fail("expected 1 to %d hosts", MaxTargets)
	}
	return hosts
}
