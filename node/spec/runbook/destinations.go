package runbook

// A step's destinations are the bucket and topic for the results of its command.
//
// Release 0.4.0 ignored them, so a stored runbook can have invalid ones, and must still parse and run.
// They are therefore kept apart from the other inputs, and checked only when the step starts.
//
// For the same reason, the reader "relaxes" a parameter that only destinations or ignored inputs
// refer to: in Runbook.Parameters, it has no constraints, and an empty value as its default. Its
// original declaration is kept in Runbook.relaxed, and applies when a destination is evaluated.

import (
	"maps"
	"slices"

	"fleet/node/document"
)

var destinationInputs = []string{"OutputS3BucketName", "OutputS3KeyPrefix", "NotificationConfig"}

// keepDestination stores one of a step's destinationInputs.
func (r *reader) keepDestination(s *Step, key string, input any) {
	if s.destinations == nil {
		s.destinations = map[string]any{}
	}
	s.destinations[key] = document.Decoded(input)

	// These references alone do not keep a parameter from being relaxed.
	r.sources[s].ignoredRefs = append(r.sources[s].ignoredRefs, referencesIn(input)...)
}

// keepDeclaration stores the declaration of a parameter before it is relaxed.
func (r *reader) keepDeclaration(at document.Spot, name string, declaration map[string]any) {
	if r.rb.relaxed == nil {
		r.rb.relaxed = map[string]document.Parameter{}
	}
	var lenient document.Reader // its problems must not make the runbook invalid
	r.rb.relaxed[name] = lenient.Parameter(at, maps.Clone(declaration))
}

// Destinations evaluates the destinations of a step. The result is keyed by the names in
// destinationInputs, and omits empty values.
func (rb *Runbook) Destinations(s *Step, scope Scope) (map[string]any, error) {
	e := &evaluator{scope: func(name string) (Value, error) { return rb.valueAsDeclared(name, scope) }}

	fields := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(s.destinations)) {
		v := e.value(e.selectInput(s.destinations, key))
		e.rejectFromHost(v.Origin)
		if v.Data != nil && v.Data != "" {
			fields[key] = v.Data
		}
	}
	return resultOrError(e, fields)
}

// valueAsDeclared looks up a name, and applies the original declaration of a relaxed parameter.
func (rb *Runbook) valueAsDeclared(name string, scope Scope) (Value, error) {
	v, err := scope(name)
	if err != nil {
		return v, err
	}
	declared, isRelaxed := rb.relaxed[name]
	if !isRelaxed {
		return v, nil
	}

	// If the run did not set the parameter, v is the empty default of the relaxed declaration.
	emptyDefault := rb.Parameters[name].Default
	setByRun := toJSON(v.Data) != toJSON(emptyDefault)
	switch {
	case setByRun:
		return convert(declared, v)
	case declared.Default != nil:
		return initialValue(declared, nil, scope)
	}
	return v, nil
}
