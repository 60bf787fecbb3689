package document

// This file determines the value of each parameter for one run of a document: the caller's value, or
// else the default. A value can refer to a stored parameter, as in {{ssm:NAME}}, which the find
// argument looks up. Limits are checked after such references are expanded.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// resolveValues validates the caller's parameters and fills in the defaults.
func (d *Document) resolveValues(given map[string][]string, find Find) (map[string]any, error) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if _, ok := d.Parameters[name]; !ok && !IsCarried(name) {
			return nil, d.unknownParameter(name)
		}
	}

	values := make(map[string]any, len(d.Parameters))
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		p := d.Parameters[name]
		v, err := p.value(name, given, find)
		if err != nil {
			return nil, err
		}
		values[name] = v
	}
	return values, nil
}

// value returns the validated value that given has for the parameter, or else its default.
func (p *Parameter) value(name string, given map[string][]string, find Find) (any, error) {
	texts, ok := given[name]
	if !ok {
		if p.Default == nil {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s is required", name)
		}
		return p.expandDefault(name, find)
	}

	// The key fromStep marks values that a step passes to a nested document. The outer document has
	// expanded their references, so anything that still looks like one is literal text.
	_, alreadyExpanded := given[fromStep]
	if p.Interpolation == WithStored && !alreadyExpanded {
		expanded, err := expandStored(texts, find)
		if err != nil {
			return nil, fmt.Errorf("parameter %s: %w", name, err)
		}
		texts = expanded
	}

	v, err := p.parseAllowed(texts)
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s: %v", name, err)
	}
	return v, nil
}

// parseAllowed converts a caller's strings to the parameter's type, and checks the declared limits.
func (p *Parameter) parseAllowed(texts []string) (any, error) {
	v, err := p.parseValues(texts)
	if err != nil {
		return nil, err
	}
	return v, p.checkLimits(v)
}

// expandDefault returns the default with its stored parameter references expanded. The result must
// satisfy the same constraints as a caller's value.
func (p *Parameter) expandDefault(name string, find Find) (any, error) {
	if len(storeReferences(p.Default)) == 0 {
		return p.Default, nil
	}

	r := resolver{values: map[string]any{}, find: find}
	if err := loadStored(p.Default, r.values, find); err != nil {
		return nil, fmt.Errorf("parameter %s: %w", name, err)
	}
	v := r.replace(p.Default)
	if r.findErr != nil {
		return nil, fmt.Errorf("parameter %s: %w", name, r.findErr)
	}

	// typedDefault left a StringMap that is a reference as a string. It is now JSON, and can be parsed.
	var err error
	if text, ok := v.(string); ok && p.Type == StringMap {
		v, err = p.parseAllowed([]string{text})
	} else {
		err = p.checkLimits(v)
	}
	if err != nil {
		references := strings.Join(storeReferences(p.Default), ", ")
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s: %s: %v", name, references, err)
	}
	return v, nil
}

func (d *Document) unknownParameter(name string) error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "the document has no parameter %.64q", name).
		WithHint("available parameters: %s", d.parameterNames())
}

func (d *Document) parameterNames() string {
	if len(d.Parameters) == 0 {
		return "none"
	}
	return strings.Join(slices.Sorted(maps.Keys(d.Parameters)), ", ")
}
