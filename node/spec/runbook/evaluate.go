package runbook

// This file resolves the references in a step's inputs. An input that is only a reference, such as
// "{{ hosts }}", becomes that value and keeps its type. In "restart {{ unit }}", the value is
// inserted as text.
//
// Each value has an Origin: a person, the fleet or a host, from most to least trusted. A combined
// value is only as trusted as its least trusted part, so it gets the maximum of their origins.

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// Scope returns what a reference means. The name is the text between the braces, without
// spaces: PARAMETER, STEP.OUTPUT, variable:NAME, global:NAME, automation:NAME or ssm:NAME.
// The evaluating functions wrap its errors.
type Scope func(name string) (Value, error)

// placeholder matches {{ NAME }} for each form of name that Scope lists, and captures the name.
var placeholder = regexp.MustCompile(`\{\{\s*(\w+(?:\.[\w-]+)?|(?:variable|global|automation):\w+|ssm:[\w./:-]+)\s*\}\}`)

// maxSubstituted limits the bytes that references add to the inputs of one step.
const maxSubstituted = 1 << 20

// verbatim is an input that is already a value, and is never scanned for references.
type verbatim Value

func (v verbatim) MarshalJSON() ([]byte, error) { return []byte(toJSON(v.Data)), nil }

// evaluator evaluates step inputs. It records the first error, after which its results must be
// ignored.
type evaluator struct {
	scope        Scope
	input        string // the current input's name, for errors
	substituted  int    // bytes that references have added so far
	basicTargets bool   // reject resource groups, other spellings of InstanceIds, and tag keys that need escaping
	tracking     document.Tracking
	err          error

	script *document.Script // the script that buildShellCommand composed, if any
}

// selectInput returns inputs[name], and records name as the context for subsequent errors.
func (e *evaluator) selectInput(inputs map[string]any, name string) any {
	e.input = name
	return inputs[name]
}

func (e *evaluator) fail(format string, args ...any) {
	if e.err == nil {
		e.err = fleet.Errorf(fleet.Invalid, "%s: %w", e.input, fmt.Errorf(format, args...))
	}
}

func (e *evaluator) check(err error) {
	if err != nil {
		e.fail("%w", err)
	}
}

// resultOrError returns v unless there was an error.
func resultOrError[T any](e *evaluator, v T) (T, error) {
	if e.err != nil {
		var zero T
		return zero, e.err
	}
	return v, nil
}

// A segment is literal text or, if it has a name, the value of a reference.
type segment struct {
	Value
	name string
}

// split resolves the references in text, and returns its segments. For example, "restart {{ unit }}"
// gives the literal "restart " and the value of unit. Empty literal segments are omitted.
func (e *evaluator) split(text string) (segments []segment) {
	consumed := 0 // bytes of text that segments covers
	for _, m := range placeholder.FindAllStringSubmatchIndex(text, -1) {
		if e.err != nil {
			return nil
		}

		start, end := m[0], m[1] // including the braces
		name := text[m[2]:m[3]]
		v, err := e.scope(name)
		if err != nil && isTemplateWord(name) {
			continue // it belongs to a Go template, and stays in the literal text
		}
		if err != nil {
			e.fail("{{ %s }}: %w", name, err)
		}

		e.substituted += len(toText(v.Data))
		if e.substituted > maxSubstituted {
			e.fail("the values of the step's references exceed %d bytes", maxSubstituted)
		}

		if start > consumed {
			segments = append(segments, segment{Value: Value{Data: text[consumed:start]}})
		}
		segments = append(segments, segment{Value: v, name: name})
		consumed = end
	}

	if consumed < len(text) {
		segments = append(segments, segment{Value: Value{Data: text[consumed:]}})
	}
	return segments
}

// wholeValue returns the referenced value if segments consist of a single reference.
// Surrounding white space, such as the newline that a YAML block adds, is allowed unless the
// value is a string.
func wholeValue(segments []segment) (Value, bool) {
	var rest []segment
	for _, s := range segments {
		isBlank := s.name == "" && strings.TrimSpace(toText(s.Data)) == ""
		if !isBlank {
			rest = append(rest, s)
		}
	}
	if len(rest) != 1 || rest[0].name == "" {
		return Value{}, false
	}

	_, isString := rest[0].Data.(string)
	hasSurroundingSpace := len(segments) > 1
	return rest[0].Value, !isString || !hasSurroundingSpace
}

func joinSegments(segments []segment) Value {
	if v, ok := wholeValue(segments); ok {
		return v
	}

	var text strings.Builder
	var origin Origin
	for _, s := range segments {
		text.WriteString(toText(s.Data))
		origin = max(origin, s.Origin)
	}
	return Value{text.String(), origin}
}

// value replaces the references in an input.
func (e *evaluator) value(input any) Value {
	var origin Origin
	switch input := input.(type) {
	case verbatim:
		return Value(input)
	case string:
		return joinSegments(e.split(input))
	case []any:
		list := []any{}
		for _, item := range input {
			v := e.value(item)

			// Only a reference turns a string into a list. Its items are spliced into this one.
			_, isReference := item.(string)
			if items, isList := v.Data.([]any); isList && isReference {
				list = append(list, items...)
			} else {
				list = append(list, v.Data)
			}
			origin = max(origin, v.Origin)
		}
		return Value{list, origin}
	case map[string]any:
		fields := make(map[string]any, len(input))
		for _, key := range slices.Sorted(maps.Keys(input)) {
			v := e.value(input[key])
			fields[key] = v.Data
			origin = max(origin, v.Origin)
		}
		return Value{fields, origin}
	}
	return Value{Data: input}
}

// items returns the items of a list, still to be evaluated, so that each keeps its own origin. An
// input that is not a list is one item.
func (e *evaluator) items(input any) (items []any) {
	list, ok := input.([]any)
	if !ok && input != nil {
		list = []any{input}
	}

	for _, item := range list {
		// An item that stands for a list is replaced with the items of that list.
		var resolved Value
		switch item := item.(type) {
		case verbatim:
			resolved = Value(item)
		case string:
			resolved, _ = wholeValue(e.split(item))
		}

		spliced, isList := resolved.Data.([]any)
		if !isList {
			items = append(items, item)
			continue
		}
		for _, data := range spliced {
			items = append(items, verbatim{Data: data, Origin: resolved.Origin})
		}
	}
	return items
}

// fields is like items, but for a map. It also returns the origin of the keys.
func (e *evaluator) fields(input any) (map[string]any, Origin) {
	if fields, ok := input.(map[string]any); ok || input == nil {
		return fields, fleet.FromPerson
	}

	v := e.value(input)
	data, ok := v.Data.(map[string]any)
	if !ok {
		e.fail("expected a map, got %s", describeData(v.Data))
	}

	fields := make(map[string]any, len(data))
	for key, field := range data {
		fields[key] = verbatim{field, v.Origin}
	}
	return fields, v.Origin
}

// scalar returns a string, number or boolean, or a list of one, as text. An absent input is "".
func (e *evaluator) scalar(input any) (string, Origin) {
	v := e.value(input)
	if list, ok := v.Data.([]any); ok && len(list) == 1 {
		v.Data = list[0]
	}
	switch v.Data.(type) {
	case nil:
		return "", v.Origin
	case []any, map[string]any:
		e.fail("expected one value, got %s", describeData(v.Data))
	}
	return toText(v.Data), v.Origin
}

func (e *evaluator) requirePerson(origin Origin) {
	if origin != fleet.FromPerson {
		e.fail("a value from a host, an event or stored data is not allowed here: use a fixed value or a parameter that a person sets, or choose between steps with aws:branch")
	}
}

// evalTrustedScalar is like scalar, but rejects values whose origin is not fleet.FromPerson.
func (e *evaluator) evalTrustedScalar(input any) string {
	text, origin := e.scalar(input)
	e.requirePerson(origin)
	return strings.TrimSpace(text)
}

// integer is like evalTrustedScalar, but parses an integer from low to high.
func (e *evaluator) integer(input any, absent, low, high int) int {
	text := e.evalTrustedScalar(input)
	if text == "" {
		return absent
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < low || n > high {
		e.fail("expected an integer from %d to %d, got %.40q", low, high, text)
	}
	return n
}
