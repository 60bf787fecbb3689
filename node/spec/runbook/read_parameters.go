package runbook

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/lib/lazyregexp"
)

// declarations returns the parameters or variables as they are written.
func (r *reader) declarations(at document.Spot, m map[string]any, key string) map[string]any {
	list, isList := m[key].([]any)
	emptyList := isList && len(list) == 0
	if m[key] == nil || emptyList {
		return nil
	}

	at = at.Key(key)
	declared := r.Object(at, m[key])
	if len(declared) > document.MaxParameters {
		r.Fail(at, "too many %s: %d, the limit is %d", key, len(declared), document.MaxParameters)
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(declared)) {
		r.checkName(at.Key(name), name)
		if isName(name) && strings.Contains(name, "-") {
			r.Fail(at.Key(name), "a reference cannot contain this name: replace its hyphens with underscores")
		}
	}
	return declared
}

// resourceType matches the types that SSM's console offers a picker for.
var resourceType = lazyregexp.New(`^AWS(::[a-zA-Z0-9]+)+$`)

// declaration returns a copy of a declaration, with String or StringList for SSM's resource types.
func (r *reader) declaration(at document.Spot, v any) map[string]any {
	m := r.Object(at, v)
	written, _ := m["type"].(string)
	item, isList := strings.CutPrefix(written, "List<")
	item, closed := strings.CutSuffix(item, ">")
	switch {
	case resourceType.MatchString(written):
		m["type"] = string(document.String)
	case isList && closed && (resourceType.MatchString(item) || item == string(document.String)):
		m["type"] = string(document.StringList)
	}
	return m
}

// parameters reads the parameter declarations. Call it after reading everything that can refer
// to a parameter.
func (r *reader) parameters(at document.Spot, declared map[string]any) {
	idle := referencesIn(r.rb.AssumeRole)
	for _, s := range r.rb.Steps {
		idle = append(idle, r.sources[s].ignoredRefs...)
	}

	for _, name := range slices.Sorted(maps.Keys(declared)) {
		r.checkDefault(at.Key(name), declared[name], false)
	}

	for _, name := range slices.Sorted(maps.Keys(declared)) {
		m := r.declaration(at.Key(name), declared[name])
		if m == nil {
			continue
		}
		if !r.needed[name] && slices.Contains(idle, name) {
			// This parameter's value has no effect, so make it optional and drop its constraints and its
			// original default.
			maps.DeleteFunc(m, func(key string, _ any) bool { return key != "type" && key != "description" })
			m["default"] = emptyValue(m["type"])
		}
		r.rb.Parameters[name] = r.Parameter(at.Key(name), m)
	}
}

func (r *reader) variables(at document.Spot, declared map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		m := r.declaration(at.Key(name), declared[name])
		if m == nil {
			continue
		}
		if m["default"] == nil {
			m["default"] = emptyValue(m["type"])
		}
		r.checkDefault(at.Key(name), m, true)
		r.rb.Variables[name] = r.Parameter(at.Key(name), m)
	}
}

// emptyValue returns a default that every declaration of a type accepts.
func emptyValue(declaredType any) string {
	switch declaredType {
	case string(document.Integer):
		return "0"
	case string(document.Boolean):
		return "false"
	}
	return ""
}

// checkDefault checks the references in a default, which is evaluated before the first step.
func (r *reader) checkDefault(at document.Spot, declaration any, ofVariable bool) {
	m, _ := declaration.(map[string]any)
	eachReference(at.Key("default"), m["default"], func(at document.Spot, name string) {
		_, isParameter := r.rb.Parameters[name]
		step, _, isOutput := strings.Cut(name, ".")
		switch {
		case strings.HasPrefix(name, "variable:"):
			r.Fail(at, "a default cannot refer to a variable")
		case strings.Contains(name, ":"), isParameter && ofVariable:
			r.checkReference(at, nil, name)
		case isParameter, isOutput && r.rb.Step(step) != nil, slices.Contains(pseudoParameters, name):
			r.Warn(at, "{{ %s }} stays text, because it has no value when defaults are evaluated", name)
		}
	})
}
