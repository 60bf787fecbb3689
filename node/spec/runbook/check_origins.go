package runbook

// This file detects uses of untrusted values that would always be rejected at run time.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// origins computes the most trusted origin that each reference can have.
type origins struct {
	rb    *Runbook
	known map[string]Origin
}

func (o origins) of(reference string) Origin {
	if origin, ok := o.known[reference]; ok {
		return origin
	}
	o.known[reference] = fleet.FromPerson // provisional value that stops the recursion if loops refer to each other

	name, output, isOutput := strings.Cut(reference, ".")
	origin := fleet.FromPerson
	switch s := o.rb.Step(name); {
	case strings.HasPrefix(reference, "ssm:"):
		origin = fleet.FromFleet
	case !isOutput || s == nil: // not the output of a step
	case s.SendsCommand():
		if i := slices.IndexFunc(s.Outputs, func(o Output) bool { return o.Name == output }); i >= 0 {
			output = firstKey(s.Outputs[i].Selector)
		}
		origin = commandOrigin(output)
	case s.Action != ActionLoop:
		origin = fleet.FromFleet
	case output == "CurrentIteratorValue":
		for _, inner := range referencesIn(s.Inputs["Iterators"]) {
			origin = max(origin, o.of(inner))
		}
	}

	o.known[reference] = origin
	return origin
}

// checkOrigins finds unsafe uses of untrusted values. It reports an error if every run would
// fail on one, and a warning if only runs started by a trigger would.
func (r *reader) checkOrigins() {
	always := origins{r.rb, map[string]Origin{}}
	triggered := origins{r.rb, map[string]Origin{}}
	for _, t := range r.rb.Triggers {
		for name, texts := range t.Parameters {
			for _, text := range texts {
				triggered.known[name] = max(triggered.known[name], triggerOrigin(text))
			}
		}
	}

	for _, s := range r.rb.Steps {
		refused := false
		r.checkStepOrigins(s, always, func(at document.Spot, text string) {
			r.Fail(at, "%s", text)
			refused = true
		})
		if !refused && !r.sources[s].rejected {
			refused = !r.checkScriptDefaults(s, always)
		}
		if !refused && len(r.rb.Triggers) > 0 {
			r.checkStepOrigins(s, triggered, func(at document.Spot, text string) {
				r.Warn(at, "a run that a trigger starts fails here: %s", text)
			})
		}
	}
}

// checkScriptDefaults rejects a script that would be invalid with the parameters' default
// values. Empty defaults are ignored, because they often mean that a branch skips the step.
func (r *reader) checkScriptDefaults(s *Step, o origins) (ok bool) {
	err := s.checkScript(func(name string) (Value, error) {
		if v, err := r.rb.defaults(name); err == nil && strings.Join(v.Texts(), "") != "" {
			return v, nil
		}
		return Value{"x", o.of(name)}, nil
	})
	if err != nil {
		_, _, at, text := r.locate(s, err)
		r.Fail(at, "with the default values, %s", text)
	}
	return err == nil
}

// personInputs lists the inputs that must come from the runbook's author or starter
// (fleet.FromPerson).
var personInputs = []string{
	"DocumentName", "DocumentVersion", "RunAs", "TimeoutSeconds", "MaxConcurrency", "MaxErrors", "TargetParameterName",
	"IntegrationName", "Runtime", "Handler", "Approvers", "MinRequiredApprovals", "MaxIterations", "IteratorDataType",
}

func (r *reader) checkStepOrigins(s *Step, o origins, report func(at document.Spot, text string)) {
	if r.sources[s].rejected {
		return
	}

	limit := func(at document.Spot, v any, most Origin) {
		eachReference(at, v, func(at document.Spot, name string) {
			switch {
			case o.of(name) <= most:
				return
			case most == fleet.FromFleet && !strings.Contains(name, "."):
				report(at, "{{ "+name+" }} is a field of an event that cannot select hosts: use an ID, such as $.detail.instance-id")
			case most == fleet.FromFleet:
				report(at, "{{ "+name+" }} is the output of a host, which cannot select hosts: use a parameter or labels")
			default:
				report(at, "{{ "+name+" }} comes from a step, an event or stored data, and only a person can choose this: use a fixed value or a parameter, or choose between steps with "+ActionBranch)
			}
		})
	}

	isCall := s.Inputs["Api"] != nil || s.Action == ActionTags
	onlyReads := isCall && !changesLabels(s)
	for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
		at := r.sources[s].at.Key("inputs").Key(key)
		v := s.Inputs[key]
		switch {
		case onlyReads && key != "PropertySelector": // the request of a read can have any origin
		case key == "InstanceIds", key == "InstanceId", key == "ResourceId", key == "ResourceIds":
			limit(at, v, fleet.FromFleet)
		case isCall, slices.Contains(personInputs, key), key == "Parameters" && isReference(v):
			limit(at, v, fleet.FromPerson)
		case key == "Targets":
			limitTargets(at, v, limit)
		}
	}

	if err := s.CheckScript(o.of); err != nil {
		_, _, at, text := r.locate(s, err)
		report(at, text)
	}
}

func limitTargets(at document.Spot, v any, limit func(at document.Spot, v any, most Origin)) {
	if list, isList := v.([]any); isList {
		for i, item := range list {
			limitTargets(at.Item(i), item, limit)
		}
		return
	}

	switch m, _ := v.(map[string]any); {
	case m["Key"] == "ParameterValues": // these are passed to child runs, and select no hosts here
	case strings.EqualFold(toText(m["Key"]), "InstanceIds"):
		limit(at.Key("Values"), m["Values"], fleet.FromFleet)
	case len(referencesIn(m["Key"])) > 0:
		limit(at.Key("Key"), m["Key"], fleet.FromPerson)
	default:
		limit(at, v, fleet.FromPerson)
	}
}
