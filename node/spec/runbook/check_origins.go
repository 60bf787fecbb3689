package runbook

// This file detects uses of untrusted values that would always be rejected at run time.
//
// A value's Origin says who controls it. From most to least trusted, and in ascending order, the
// origins are FromPerson, FromFleet (an event or stored data) and FromHost (a command's output).
// Values are unknown before a run, but the name in a reference shows the best origin that it can
// have. If even that is not trusted enough for the input, the step can never succeed.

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
	known map[string]Origin // by reference; caches the results of infer
}

func (o origins) of(reference string) Origin {
	if origin, ok := o.known[reference]; ok {
		return origin
	}
	o.known[reference] = fleet.FromPerson // provisional value that stops the recursion if loops refer to each other

	origin := o.infer(reference)
	o.known[reference] = origin
	return origin
}

// infer derives the origin from the form of a reference: ssm:NAME, STEP.OUTPUT or another name.
func (o origins) infer(reference string) Origin {
	if strings.HasPrefix(reference, "ssm:") {
		return fleet.FromFleet
	}

	name, output, isOutput := strings.Cut(reference, ".")
	s := o.rb.Step(name)
	switch {
	case !isOutput || s == nil:
		return fleet.FromPerson // such as a parameter or variable

	case s.SendsCommand():
		// A declared output has the origin of the part of the result that it selects.
		resultKey := output
		if i := slices.IndexFunc(s.Outputs, func(declared Output) bool { return declared.Name == output }); i >= 0 {
			resultKey = firstKey(s.Outputs[i].Selector)
		}
		return commandOrigin(resultKey)

	case s.Action == ActionLoop:
		// The current item is only as trusted as the list that it comes from.
		origin := fleet.FromPerson
		if output == "CurrentIteratorValue" {
			for _, inner := range referencesIn(s.Inputs["Iterators"]) {
				origin = max(origin, o.of(inner))
			}
		}
		return origin
	}
	return fleet.FromFleet
}

// checkOrigins finds unsafe uses of untrusted values. It reports an error if every run would
// fail on one, and a warning if only runs started by a trigger would.
func (r *reader) checkOrigins() {
	always := origins{rb: r.rb, known: map[string]Origin{}}

	// A trigger can fill parameters from its event, which makes them less trusted.
	triggered := origins{rb: r.rb, known: map[string]Origin{}}
	for _, t := range r.rb.Triggers {
		for name, texts := range t.Parameters {
			for _, text := range texts {
				triggered.known[name] = max(triggered.known[name], triggerOrigin(text))
			}
		}
	}

	for _, s := range r.rb.Steps {
		if r.sources[s].rejected {
			continue
		}

		// Each step gets the reports of only the first of these three checks that it fails.
		problems := r.originProblems(s, always)
		for _, p := range problems {
			r.Fail(p.at, "%s", p.text)
		}
		if len(problems) > 0 {
			continue
		}

		if !r.checkScriptDefaults(s, always) {
			continue
		}

		if len(r.rb.Triggers) > 0 {
			for _, p := range r.originProblems(s, triggered) {
				r.Warn(p.at, "a run that a trigger starts fails here: %s", p.text)
			}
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
		return Value{Data: "x", Origin: o.of(name)}, nil // a harmless placeholder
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

// An originProblem is a use of a value that is not trusted enough for its input.
type originProblem struct {
	at   document.Spot
	text string
}

// originProblems returns the problems of a step, given the origins of its references.
func (r *reader) originProblems(s *Step, o origins) (problems []originProblem) {
	isCall := s.Inputs["Api"] != nil || s.Action == ActionTags
	onlyReads := isCall && !changesLabels(s)
	for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
		at := r.sources[s].at.Key("inputs").Key(key)
		v := s.Inputs[key]
		namesHosts := key == "InstanceIds" || key == "InstanceId" || key == "ResourceId" || key == "ResourceIds"
		suppliesAllParameters := key == "Parameters" && isReference(v) // and so chooses their names

		switch {
		case onlyReads && key != "PropertySelector":
			continue // the request of a read can have any origin
		case namesHosts:
			problems = append(problems, o.untrustedUses(at, v, fleet.FromFleet)...)
		case isCall, slices.Contains(personInputs, key), suppliesAllParameters:
			problems = append(problems, o.untrustedUses(at, v, fleet.FromPerson)...)
		case key == "Targets":
			problems = append(problems, o.targetProblems(at, v)...)
		}
	}

	if err := s.CheckScript(o.of); err != nil {
		_, _, at, text := r.locate(s, err)
		problems = append(problems, originProblem{at: at, text: text})
	}
	return problems
}

// untrustedUses returns a problem for each reference in v that is less trusted than limit.
func (o origins) untrustedUses(at document.Spot, v any, limit Origin) (problems []originProblem) {
	eachReference(at, v, func(at document.Spot, name string) {
		if o.of(name) > limit {
			problems = append(problems, originProblem{at: at, text: explainOriginLimit(name, limit)})
		}
	})
	return problems
}

func explainOriginLimit(name string, limit Origin) string {
	selectsHosts := limit == fleet.FromFleet // no other input has this limit
	isOutput := strings.Contains(name, ".")
	switch {
	case selectsHosts && !isOutput:
		return "{{ " + name + " }} is a field of an event that cannot select hosts: use an ID, such as $.detail.instance-id"
	case selectsHosts:
		return "{{ " + name + " }} is the output of a host, which cannot select hosts: use a parameter or labels"
	}
	return "{{ " + name + " }} comes from a step, an event or stored data, and only a person can choose this: use a fixed value or a parameter, or choose between steps with " + ActionBranch
}

// targetProblems returns the problems of one target or a list of targets. The fleet can supply host
// IDs, but only a person can select hosts in other ways.
func (o origins) targetProblems(at document.Spot, v any) (problems []originProblem) {
	if list, isList := v.([]any); isList {
		for i, item := range list {
			problems = append(problems, o.targetProblems(at.Item(i), item)...)
		}
		return problems
	}

	switch m, _ := v.(map[string]any); {
	case m["Key"] == "ParameterValues":
		return nil // these are passed to child runs, and select no hosts here
	case strings.EqualFold(toText(m["Key"]), "InstanceIds"):
		return o.untrustedUses(at.Key("Values"), m["Values"], fleet.FromFleet)
	case len(referencesIn(m["Key"])) > 0:
		return o.untrustedUses(at.Key("Key"), m["Key"], fleet.FromPerson)
	}
	return o.untrustedUses(at, v, fleet.FromPerson)
}
