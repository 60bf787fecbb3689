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

type validator struct {
	violations []string
	malformed  error
}

func (v *validator) violate(path, format string, args ...any) {
	rule := fmt.Sprintf(format, args...)
	v.violations = append(v.violations, fmt.Sprintf("Value at '%s' failed to satisfy constraint: Member must %s", path, rule))
}

func (v *validator) check(s *Shape, value any, path string) {
	if v.malformed != nil || len(v.violations) >= maxViolations {
		return
	}

	var typed bool
	switch value := value.(type) {
	case nil:
		typed = true
		v.violate(path, "not be null")
	case bool:
		typed = s.Type == "boolean"
	case float64:
		typed = s.holdsNumber(value)
		v.checkRange(s, value, path, "value")
	case string:
		typed = s.Type == "string" || s.Type == "blob"
		if typed {
			v.checkText(s, value, path)
		}
	case []any:
		typed = s.Type == "list"
		if typed && v.checkRange(s, float64(len(value)), path, "length") {
			for i, item := range value {
				v.check(SSM().Shapes[s.Item], item, fmt.Sprintf("%s.%d.member", path, i+1))
			}
		}
	case map[string]any:
		typed = s.Type == "structure" || s.Type == "map"
		if typed && v.checkRange(s, float64(len(value)), path, "length") {
			v.checkObject(s, value, path)
		}
	}

	if !typed {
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
	switch {
	case !v.checkRange(s, float64(utf8.RuneCountInString(text)), path, "length"):
	case s.Enum != nil && !slices.Contains(s.Enum, text):
		v.violate(path, "satisfy enum value set: [%s]", strings.Join(s.Enum, ", "))
	case s.Pattern != "" && !s.pattern().MatchString(text):
		v.violate(path, "satisfy regular expression pattern: %s", s.Pattern)
	}
}

func (v *validator) checkObject(s *Shape, object map[string]any, path string) {
	below := func(member string) string {
		return strings.TrimPrefix(path+"."+strings.ToLower(member[:1])+member[1:], ".")
	}
	for _, name := range s.Required {
		if object[name] == nil {
			v.violate(below(name), "not be null")
		}
	}

	for _, name := range slices.Sorted(maps.Keys(object)) {
		switch member := s.Member(name); {
		case s.Type == "map":
			v.check(SSM().Shapes[s.Key], name, path+".key")
			v.check(SSM().Shapes[s.Item], object[name], fmt.Sprintf("%s.%.64s", path, name))
		case member == nil && v.malformed == nil:
			v.malformed = awsjson.Invalidf("fleet does not support the field %.200q", strings.TrimPrefix(path+"."+name, "."))
		case member != nil && object[name] != nil:
			v.check(member, object[name], below(name))
		}
	}
}
