package runbook

// A reference such as {{ name }} inserts a value into the input of a step. This file prevents that
// value from changing the meaning of the text around it, either by breaking out of a JSON string or
// by adding a reference to a secret.

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

var (
	jsonObjectStart = lazyregexp.New(`^\s*(\[\s*)?\{\s*"`)
	jsonEscaped     = lazyregexp.New(`\\.`)
)

// jsonText evaluates an input to text. If its author wrote a JSON object, a value cannot change
// the structure around it. For example, if x is a"b, both {"k": "{{ x }}"} and {"k": {{ x }}}
// become {"k": "a\"b"}.
func (e *evaluator) jsonText(input any) string {
	if input == nil {
		return ""
	}
	text, ok := input.(string)
	if !ok || !jsonObjectStart.MatchString(text) {
		return toText(e.value(input).Data)
	}

	var out strings.Builder
	inString := false
	for _, s := range e.split(text) {
		part := toText(s.Data)
		switch {
		case s.name == "":
			// Literal text is copied. Its quotes determine whether the next value is inside a string.
			unescapedQuotes := strings.Count(jsonEscaped.ReplaceAllString(part, ""), `"`)
			if unescapedQuotes%2 == 1 {
				inString = !inString
			}
		case inString:
			part = toJSON(part)
			part = part[1 : len(part)-1] // the author wrote the quotes
		case !json.Valid([]byte(part)):
			part = toJSON(part)
		}
		out.WriteString(part)
	}
	return out.String()
}

// storedReference matches a reference to a secret or a stored parameter, even without its closing braces.
var storedReference = lazyregexp.New(`\{\{\s*(?:fleet-secret|ssm)[^{}]*(?:\}\})?`)

var errAddsReference = errors.New("a value cannot refer to a secret or a stored parameter: refer to it in the document that the step runs")

// texts evaluates a parameter of a command. No value can add or change a reference that a
// voter or host would resolve. This also applies to values from the operator who started the
// run, because a delegated run has its owner's permissions.
func (e *evaluator) texts(input any) ([]string, Origin) {
	v := e.value(input)

	// Compare the stored references with and without the values. Any difference comes from a value.
	var written []string
	if _, isValue := input.(verbatim); !isValue && e.err == nil {
		written = storedReferencesIn(e.maskValues(input))
	}
	if !slices.Equal(written, storedReferencesIn(v)) {
		e.check(errAddsReference)
	}
	return v.Texts(), v.Origin
}

// maskValues evaluates an input with a NUL in place of every value, which leaves only what the
// runbook's author wrote.
func (e *evaluator) maskValues(input any) Value {
	masking := evaluator{scope: func(name string) (Value, error) {
		_, err := e.scope(name)
		return Value{Data: "\x00"}, err
	}}
	return masking.value(input)
}

func storedReferencesIn(v Value) (all []string) {
	for _, text := range v.Texts() {
		all = append(all, storedReference.FindAllString(text, -1)...)
	}
	return all
}
