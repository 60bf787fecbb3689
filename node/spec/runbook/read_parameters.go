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

// declaration returns a copy of a declaration without SSM's resource types. For example,
// AWS::EC2::Instance::Id becomes String, and List<AWS::EC2::Instance::Id> becomes StringList.
func (r *reader) declaration(at document.Spot, v any) map[string]any {
	m := r.Object(at, v)
	written, _ := m["type"].(string)
	inner, hasStart := strings.CutPrefix(written, "List<")
	item, hasEnd := strings.CutSuffix(inner, ">")
	isList := hasStart && hasEnd

	switch {
	case resourceType.MatchString(written):
		m["type"] = string(document.String)
	case isList && (resourceType.MatchString(item) || item == string(document.String)):
		m["type"] = string(document.StringList)
	}
	return m
}

// readParameters reads the parameter declarations. Call it after reading everything that can refer
// to a parameter.
func (r *reader) readParameters(at document.Spot, declared map[string]any) {
	// Fields such as assumeRole are accepted, but have no effect outside AWS.
	inIgnoredFields := referencesIn(r.rb.AssumeRole)
	for _, s := range r.rb.Steps {
		inIgnoredFields = append(inIgnoredFields, r.sources[s].ignoredRefs...)
	}

	for _, name := range slices.Sorted(maps.Keys(declared)) {
		r.checkDefault(at.Key(name), declared[name], parameterDeclaration)
	}

	for _, name := range slices.Sorted(maps.Keys(declared)) {
		m := r.declaration(at.Key(name), declared[name])
		if m == nil {
			continue
		}
		if !r.needed[name] && slices.Contains(inIgnoredFields, name) {
			// No step depends on this parameter, so make it optional and drop its constraints and its
			// original default.
			r.keepDeclaration(at.Key(name), name, m)
			maps.DeleteFunc(m, func(key string, _ any) bool { return key != "type" && key != "description" })
			m["default"] = emptyValue(m["type"])
		}
		r.rb.Parameters[name] = r.Parameter(at.Key(name), m)
	}
}

func (r *reader) readVariables(at document.Spot, declared map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		m := r.declaration(at.Key(name), declared[name])
		if m == nil {
			continue
		}
		if m["default"] == nil {
			m["default"] = emptyValue(m["type"])
		}
		r.checkDefault(at.Key(name), m, variableDeclaration)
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

type declarationKind int

const (
	parameterDeclaration declarationKind = iota
	variableDeclaration
)

// checkDefault checks the references in a default. A run evaluates the defaults of parameters, then
// those of variables, and then its steps. So only a variable can use a parameter, and no default
// can use the output of a step.
func (r *reader) checkDefault(at document.Spot, declaration any, kind declarationKind) {
	m, _ := declaration.(map[string]any)
	eachReference(at.Key("default"), m["default"], func(at document.Spot, name string) {
		_, isParameter := r.rb.Parameters[name]
		step, _, hasDot := strings.Cut(name, ".")
		isOutput := hasDot && r.rb.Step(step) != nil
		hasNamespace := strings.Contains(name, ":") // such as ssm:NAME or global:DATE

		switch {
		case strings.HasPrefix(name, "variable:"):
			r.Fail(at, "a default cannot refer to a variable")
		case hasNamespace, isParameter && kind == variableDeclaration:
			r.checkReference(at, nil, name)
		case isParameter, isOutput, slices.Contains(pseudoParameters, name):
			r.Warn(at, "{{ %s }} stays text, because it has no value when defaults are evaluated", name)
		}
	})
}
