package notification

// Patterns compare values by their JSON type, so "true" never matches true, and 8080 never matches
// the label "8080". This file finds such conditions.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/spec/eventpattern"
)

// The JSON types of fields. A list has the type of its elements.
const (
	typeString  = "string"
	typeBoolean = "boolean"
	typeNumber  = "number"
	typeObject  = "object"
)

// fieldTypes has the known fields that are not strings.
var fieldTypes = map[string]string{
	"detail":                    typeObject,
	"detail.DefinitionVersion":  typeNumber,
	"detail.Time":               typeNumber,
	"detail.emergency":          typeBoolean,
	"detail.exit-code":          typeNumber,
	"detail.failure":            typeBoolean,
	"detail.findings":           typeObject,
	"detail.host-labels":        typeObject,
	"detail.labels":             typeObject,
	"detail.parameters":         typeObject,
	"detail.record":             typeObject,
	"detail.record.Count":       typeNumber,
	"detail.record.Detail":      typeObject,
	"detail.record.Epoch":       typeNumber,
	"detail.record.Hosts":       typeObject,
	"detail.record.Index":       typeNumber,
	"detail.record.Parameters":  typeObject,
	"detail.record.Seq":         typeNumber,
	"detail.required-approvals": typeNumber,
}

// stringMaps are the objects whose keys vary, and whose values are all strings.
var stringMaps = []string{"detail.host-labels", "detail.labels", "detail.record.Detail", "detail.record.Parameters"}

// FieldType returns the JSON type of the field at a path, or "" if that is unknown. A test in
// node/feature/events compares it with the events.
func FieldType(path ...string) string {
	object, key := strings.Join(path[:len(path)-1], "."), path[len(path)-1]
	switch {
	case slices.Contains(stringMaps, object):
		return typeString
	case slices.Contains(keysOf(object), key):
		return cmp.Or(fieldTypes[strings.Join(path, ".")], typeString)
	}
	return ""
}

// TypeOf returns the JSON type of a decoded value that is not a list, or "" for null.
func TypeOf(value any) string {
	switch value.(type) {
	case string:
		return typeString
	case bool:
		return typeBoolean
	case float64:
		return typeNumber
	case map[string]any:
		return typeObject
	}
	return ""
}

// typeNotes returns a warning for each condition in the object at a path, or below it, that does not
// fit the type of its field.
func typeNotes(p *eventpattern.Pattern, object ...string) (notes []string) {
	for _, key := range p.Fields(object...) {
		path := append(slices.Clone(object), key)
		field, fieldType := strings.Join(path, "."), FieldType(path...)
		if fieldType == "" {
			continue
		}

		for _, value := range p.Values(path[0], path[1:]...) {
			if value != nil && TypeOf(value) != fieldType {
				notes = append(notes, fmt.Sprintf("%.80q never matches the %s %.64s; %s", field, TypeOf(value), fmt.Sprintf("%#v", value), typeAdvice[fieldType]))
			}
		}

		if fieldType == typeObject {
			notes = append(notes, typeNotes(p, path...)...)
		} else if inner := p.Fields(path...); len(inner) > 0 {
			notes = append(notes, fmt.Sprintf("%.80q is a %s, so it has no field %.40q; put values and operators in brackets", field, fieldType, inner[0]))
		}
	}
	return notes
}

var typeAdvice = map[string]string{
	typeString:  "put the value in quotes",
	typeBoolean: "write true or false, without quotes",
	typeNumber:  "write a number, without quotes",
	typeObject:  `name one of its fields, as in {"KEY": ["VALUE"]}`,
}
