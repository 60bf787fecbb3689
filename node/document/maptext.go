package document

// This file resolves inputs that are maps written as JSON or YAML text, such as
//
//	sourceInfo: '{"url": "{{ Url }}"}'
//
// If a value were pasted into that text, a quote in it could end the string and add keys. So each
// reference is first replaced with a placeholder, then the text is parsed, and only then are the
// placeholders in the parsed tree replaced with their values.
//
// Release 0.2.0 pastes first and parses afterward. If that gives a different result, the step gets
// the flag needsUpgrade, which makes that release reject the command instead of misreading it.

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// takesMap reports whether an input is a map that may be written as JSON or YAML text.
func (s *Step) takesMap(input string) bool {
	switch input {
	case "documentParameters":
		return s.runsDocument()
	case "sourceInfo":
		return s.downloads() || s.Action == ActionRemoteDocument
	}
	return false
}

// mapValue resolves an input for which takesMap is true. Text is parsed before values are
// substituted, so that a value cannot change the structure around it. It sets s.needsUpgrade if
// release 0.2.0 would get a different result.
func (r *resolver) mapValue(s *Step, input string, v any) (any, error) {
	text, isText := v.(string)
	if !isText {
		return r.mapFromTree(s, v)
	}

	if m := wholeReference.FindStringSubmatch(text); m != nil {
		return r.mapFromParameter(s, input, text, m[1])
	}
	return r.mapFromText(s, input, text)
}

// mapFromTree is mapValue for a map that was parsed with the document. Its strings may still be
// JSON objects, in which values need escaping.
func (r *resolver) mapFromTree(s *Step, tree any) (any, error) {
	escaping := *r
	escaping.escapeJSON = true
	resolved := escaping.replace(tree)
	if escaping.findErr != nil {
		return nil, escaping.findErr
	}

	// Release 0.2.0 substitutes without escaping, as r does.
	if !s.needsUpgrade && asText(resolved) != asText(r.replace(tree)) {
		s.needsUpgrade = true
	}
	return resolved, nil
}

// mapFromParameter is mapValue for ref, a single reference, whose parameter supplies the whole map.
//
// A caller's value is used as it is. The parameter's default, however, can be a text such as
// {"url": "{{ssm:/url}}"}, and r.values has it with the stored parameter already pasted in. In that
// case the default is resolved again from its source, this time with placeholders.
func (r *resolver) mapFromParameter(s *Step, input, ref, parameter string) (any, error) {
	defaultText, _ := r.doc.Parameters[parameter].Default.(string)
	storedOnly := resolver{doc: r.doc, values: map[string]any{}, find: r.find}
	if err := loadStored(defaultText, storedOnly.values, r.find); err != nil {
		return r.replace(ref), nil //nolint:nilerr // a caller's value does not depend on the default
	}

	// A default that is a single reference has no surrounding structure to protect.
	isDefault := r.values[parameter] == storedOnly.resolveText(defaultText)
	if !isDefault || wholeReference.MatchString(defaultText) {
		return r.replace(ref), nil
	}
	return storedOnly.mapValue(s, input, defaultText)
}

// mapFromText is mapValue for a map that is written as JSON or YAML text.
func (r *resolver) mapFromText(s *Step, input, text string) (any, error) {
	t := r.template(text, nil)
	if len(t.values) == 0 {
		return text, nil
	}

	resolved, err := t.parse(input)
	if err != nil { // retry with text parameters pasted in, since one may expand to several map entries
		resolved, err = r.template(text, r.isText).parse(input)
	}
	if err != nil {
		return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %v", s.Name, input, err).
			WithHint("the text must be a JSON or YAML map in which each {{ reference }} is a value or part of one; to paste several entries, declare interpolationType: %s", AsText)
	}

	// Release 0.2.0 pastes the values first, and then parses the text.
	pasted, err := mapInput(r.resolveText(text))
	if err != nil || !strings.EqualFold(asText(pasted), asText(resolved)) {
		s.needsUpgrade = true
	}
	return resolved, nil
}

// spelledNumber is a number that a float64 would print differently, such as 1.10.
type spelledNumber struct {
	text  string
	value float64
}

// MarshalJSON writes the number as it appeared in the source, unless that notation is not valid JSON.
func (n spelledNumber) MarshalJSON() ([]byte, error) {
	if json.Valid([]byte(n.text)) {
		return []byte(n.text), nil
	}
	return strconv.AppendFloat(nil, n.value, 'f', -1, 64), nil
}

// String formats the numeric value and not the source text (1.1 for 1.10). Release 0.2.0 does
// the same, and all releases must interpret stored baselines identically.
func (n spelledNumber) String() string { return fmt.Sprint(n.value) }
