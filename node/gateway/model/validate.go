package model

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"fleet/node/lib/awsjson"
	"fleet/node/operator"
)

const (
	maxViolations = 10  // violations listed per error
	lastTimestamp = 9e9 // in 2255; later ones overflow a count of nanoseconds
)

// Validate checks a value that encoding/json has decoded. Its errors are worded like SSM's,
// but never contain the value, which may be a secret.
func (s *Shape) Validate(value any) error {
	var v validator
	v.check(s, value, "")
	switch {
	case v.malformed != nil:
		return v.malformed
	case len(v.violations) > 0:
		count := operator.Count(len(v.violations), "validation error")
		return awsjson.Invalidf("%s detected: %s", count, strings.Join(v.violations, "; "))
	}
	return nil
}

// A validator walks a decoded value together with its shape, and collects what is wrong. Paths are
// spelled as in SSM's errors: the Key of the first item of Targets is "targets.1.member.key".
type validator struct {
	violations []string // constraints that are not met, such as a length or pattern
	malformed  error    // a wrong type or unknown field, which ends the walk and is reported alone
}

func (v *validator) violate(path, format string, args ...any) {
	rule := fmt.Sprintf(format, args...)
	v.violations = append(v.violations, fmt.Sprintf("Value at '%s' failed to satisfy constraint: Member must %s", path, rule))
}

func (v *validator) check(s *Shape, value any, path string) {
	if v.malformed != nil || len(v.violations) >= maxViolations {
		return
	}

	var typeMatches bool
	switch value := value.(type) {
	case nil:
		typeMatches = true // null is reported as a violation, and not as a wrong type
		v.violate(path, "not be null")
	case bool:
		typeMatches = s.Type == "boolean"
	case float64:
		typeMatches = s.holdsNumber(value)
		v.checkRange(s, value, path, "value")
	case string:
		typeMatches = s.Type == "string" || s.Type == "blob"
		if typeMatches {
			v.checkText(s, value, path)
		}
	case []any:
		typeMatches = s.Type == "list"
		if typeMatches {
			v.checkList(s, value, path)
		}
	case map[string]any:
		typeMatches = s.Type == "structure" || s.Type == "map"
		if typeMatches {
			v.checkObject(s, value, path)
		}
	}

	if !typeMatches {
		v.malformed = awsjson.Errorf("SerializationException", "the value at '%s' is not a valid %s", path, s.Type)
	}
}

// holdsNumber reports whether a JSON number is a value of the shape's type.
func (s *Shape) holdsNumber(n float64) bool {
	whole := n == math.Trunc(n)
	switch s.Type {
	case "timestamp":
		return math.Abs(n) < lastTimestamp
	case "integer":
		return whole && math.Abs(n) <= math.MaxInt32
	case "long":
		return whole
	}
	return false
}

// checkRange reports whether n is within the shape's bounds, and records a violation if it is not.
// what names n in the message.
func (v *validator) checkRange(s *Shape, n float64, path, what string) bool {
	switch {
	case s.Min != nil && n < float64(*s.Min):
		v.violate(path, "have %s greater than or equal to %d", what, *s.Min)
	case s.Max != nil && n > float64(*s.Max):
		v.violate(path, "have %s less than or equal to %d", what, *s.Max)
	default:
		return true
	}
	return false
}

func (v *validator) checkText(s *Shape, text, path string) {
	if !v.checkRange(s, float64(utf8.RuneCountInString(text)), path, "length") {
		return
	}
	switch {
	case s.Enum != nil && !slices.Contains(s.Enum, text):
		v.violate(path, "satisfy enum value set: [%s]", strings.Join(s.Enum, ", "))
	case s.Pattern != "" && !s.pattern().MatchString(text):
		v.violate(path, "satisfy regular expression pattern: %s", s.Pattern)
	}
}

func (v *validator) checkList(s *Shape, items []any, path string) {
	if !v.checkRange(s, float64(len(items)), path, "length") {
		return
	}
	for i, item := range items {
		v.check(SSM().Shapes[s.Item], item, fmt.Sprintf("%s.%d.member", path, i+1))
	}
}

// checkObject checks a map, whose keys the client chooses, or a structure, which has fixed members.
func (v *validator) checkObject(s *Shape, object map[string]any, path string) {
	if !v.checkRange(s, float64(len(object)), path, "length") {
		return
	}
	for _, name := range s.Required {
		if object[name] == nil {
			v.violate(memberPath(path, name), "not be null")
		}
	}

	for _, name := range slices.Sorted(maps.Keys(object)) {
		if s.Type == "map" {
			v.check(SSM().Shapes[s.Key], name, path+".key")
			v.check(SSM().Shapes[s.Item], object[name], fmt.Sprintf("%s.%.64s", path, name))
		} else {
			v.checkMember(s, name, object[name], path)
		}
	}
}

// checkMember checks one member of the structure s. A null value counts as absent.
func (v *validator) checkMember(s *Shape, name string, value any, path string) {
	member := s.Member(name)
	if member == nil {
		if v.malformed == nil {
			v.malformed = awsjson.Invalidf("fleet does not support the field %.200q", strings.TrimPrefix(path+"."+name, "."))
		}
		return
	}
	if value != nil {
		v.check(member, value, memberPath(path, name))
	}
}

// memberPath appends a member's name to a path, which may be empty, with its first letter in lower case.
func memberPath(path, name string) string {
	return strings.TrimPrefix(path+"."+strings.ToLower(name[:1])+name[1:], ".")
}
