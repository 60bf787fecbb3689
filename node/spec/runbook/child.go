package runbook

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/fleet"
)

// Defaults of rate control.
const (
	defaultChildConcurrency = "10"
	defaultChildErrors      = "0"
)

// Child is what an ActionRunbook step starts.
type Child struct {
	Runbook    string // NAME or NAME:VERSION
	Parameters map[string]Value

	// With rate control, one child run starts per host that Step.Hosts selects or, if the step
	// selects no hosts, per element of Each.
	TargetParameter           string
	Each                      []map[string]Value // from ParameterValues or TargetMaps
	MaxConcurrency, MaxErrors string
}

// Child evaluates an ActionRunbook step. Without targets, the step starts one child run. With
// targets, it starts one for each, which SSM calls rate control. They have three forms:
//
//	Targets: [{Key: "tag:role", Values: [web]}]          each host, passed in TargetParameterName
//	Targets: [{Key: ParameterValues, Values: [a, b]}]    each value, passed in the same way
//	TargetMaps: [{Service: [a]}, {Service: [b]}]         each set of parameters
func (s *Step) Child(scope Scope) (*Child, error) {
	// The evaluator continues after a failure. It keeps the first error, which resultOrError returns.
	e := &evaluator{scope: scope}
	c := &Child{Runbook: e.documentName(s)}
	c.Parameters = e.parameters(e.selectInput(s.Inputs, "RuntimeParameters"))
	c.TargetParameter = e.evalTrustedScalar(e.selectInput(s.Inputs, "TargetParameterName"))
	for _, item := range e.items(e.selectInput(s.Inputs, "TargetMaps")) {
		c.Each = append(c.Each, e.parameters(item))
	}

	targets := e.targets(s)
	noTargets := len(targets)+len(c.Each) == 0
	wantsRateControl := c.TargetParameter != "" || s.Inputs["Targets"] != nil || s.Inputs["TargetMaps"] != nil
	switch {
	case len(targets) > 0 && len(c.Each) > 0:
		e.fail("specify either Targets or TargetMaps")
	case len(targets) > 0 && c.TargetParameter == "":
		e.fail("TargetParameterName is required")
	case noTargets && wantsRateControl:
		e.fail("rate control requires at least one target")
	case noTargets:
		return resultOrError(e, c) // a single child run
	case slices.ContainsFunc(targets, target.isValues):
		if len(targets) > 1 || len(targets[0].values) == 0 {
			e.fail("ParameterValues must be the only target, and have at least one value")
		}
		for _, v := range targets[0].values {
			c.Each = append(c.Each, map[string]Value{c.TargetParameter: e.value(v)})
		}
	}
	if len(c.Each) > MaxTargets {
		e.fail("%d targets exceed the limit of %d", len(c.Each), MaxTargets)
	}

	concurrency, maxErrors := e.rateControl(s)
	c.MaxConcurrency = cmp.Or(concurrency, defaultChildConcurrency)
	c.MaxErrors = cmp.Or(maxErrors, defaultChildErrors)
	return resultOrError(e, c)
}

// parameters evaluates a map of parameters. The order is fixed, so that the first error is too.
func (e *evaluator) parameters(input any) map[string]Value {
	fields, _ := e.fields(input)
	values := make(map[string]Value, len(fields))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		values[name] = e.value(fields[name])
	}
	return values
}

// RateControlled returns a runbook whose only step starts a runbook for each target.
func RateControlled(reference string, in *fleet.RunbookInput) (*Runbook, error) {
	if !in.RateControlled() {
		return nil, fleet.Errorf(fleet.Invalid, "rate control requires Targets or TargetMaps")
	}

	// Convert the request to the untyped maps and lists that the inputs of a parsed step have.
	asMap := func(parameters map[string][]string) map[string]any {
		fields := make(map[string]any, len(parameters))
		for name, texts := range parameters {
			fields[name] = toList(texts)
		}
		return fields
	}
	var targets, targetMaps []any
	for _, t := range in.Targets {
		targets = append(targets, map[string]any{"Key": t.Key, "Values": toList(t.Values)})
	}
	for _, m := range in.TargetMaps {
		targetMaps = append(targetMaps, asMap(m))
	}

	step := &Step{Name: "targets", Action: ActionRunbook, MaxAttempts: 1, Critical: true, Inputs: map[string]any{
		"DocumentName":        verbatim{Data: reference},
		"RuntimeParameters":   verbatim{Data: asMap(in.Parameters)},
		"TargetParameterName": verbatim{Data: in.TargetParameterName},
		"Targets":             verbatim{Data: targets},
		"TargetMaps":          verbatim{Data: targetMaps},
		"MaxConcurrency":      verbatim{Data: in.MaxConcurrency},
		"MaxErrors":           verbatim{Data: in.MaxErrors},
	}}

	// Evaluate the step once, to report invalid input now. A verbatim input is never searched for
	// {{ references }}, so this needs no scope to look them up in.
	if _, err := step.Child(nil); err != nil {
		return nil, err
	}

	// A run stores this error, so accepting more targets needs a new feature level.
	if _, err := step.hosts(&evaluator{basicTargets: true}); err != nil {
		return nil, err
	}
	return &Runbook{Steps: []*Step{step}}, nil
}
