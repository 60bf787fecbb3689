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
	"regexp"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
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
		// The map is already parsed, but its strings may be JSON objects, in which values need escaping.
		escaping := *r
		escaping.escapeJSON = true
		resolved := escaping.replace(v)
		if escaping.findErr != nil {
			return nil, escaping.findErr
		}

		// Release 0.2.0 substitutes without escaping, as r does.
		if !s.needsUpgrade && asText(resolved) != asText(r.replace(v)) {
			s.needsUpgrade = true
		}
		return resolved, nil
	}

	if m := wholeReference.FindStringSubmatch(text); m != nil {
		return r.mapFromParameter(s, input, text, m[1])
	}
	return r.mapFromText(s, input, text)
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

// template is JSON or YAML text with a placeholder for each reference. Placeholders are
// numbers: they are valid with and without quotes, and the parser reports whether they were
// quoted.
type template struct {
	text   string
	mark   *regexp.Regexp // matches a placeholder
	values map[string]any // by placeholder
}

// template replaces the references in text with placeholders. If paste is not nil, the references
// that it selects are replaced with their values instead.
func (r *resolver) template(text string, paste func(name string) bool) *template {
	// A placeholder is an arbitrary number that does not occur in text, followed by a five-digit index.
	prefix := "9081726354"
	for strings.Contains(text, prefix) {
		prefix += "1"
	}

	t := &template{mark: regexp.MustCompile(prefix + `[0-9]{5}`), values: map[string]any{}}
	t.text = reference.ReplaceAllStringFunc(text, func(ref string) string {
		name := reference.FindStringSubmatch(ref)[1]
		value, ok := r.values[name]
		switch {
		case !ok:
			return ref
		case paste != nil && paste(name):
			return asText(value)
		}
		mark := fmt.Sprintf("%s%05d", prefix, len(t.values))
		t.values[mark] = value
		return mark
	})
	return t
}

// parse reads the text as JSON, or else as YAML, and returns the map with its values filled in.
// input is the name of the step's input.
func (t *template) parse(input string) (map[string]any, error) {
	o := datafile.Options{Format: datafile.JSON, MaxSize: len(t.text) + 1, MaxValues: maxNodes, Frozen: true}
	root, err := datafile.Parse([]byte(t.text), o)
	if err != nil {
		o.Format = datafile.YAML
		root, err = datafile.Parse([]byte(strings.TrimRight(t.text, " \t\r\n")+"\n"), o)
	}
	if err != nil {
		return nil, err
	}

	if root.Kind != datafile.Map {
		return nil, root.Errorf("expected a map")
	}
	v, err := t.value(root, input)
	m, _ := v.(map[string]any)
	return m, err
}

// value converts a node and replaces its placeholders.
func (t *template) value(n *datafile.Node, input string) (any, error) {
	switch n.Kind {
	case datafile.Map:
		m := make(map[string]any, len(n.Pairs))
		for _, p := range n.Pairs {
			// YAML parses a lone placeholder in braces as a key without a value.
			if _, isPlaceholder := t.values[p.Key]; isPlaceholder && p.Value.Kind == datafile.Null {
				return nil, p.Errorf("a reference cannot replace a whole key-value pair")
			}

			key := t.fill(p.Key)
			if _, repeated := m[key]; repeated {
				return nil, p.Errorf("duplicate key")
			}

			var err error
			if m[key], err = t.value(p.Value, input); err != nil {
				return nil, err
			}
		}
		return m, nil

	case datafile.List:
		if items, ok := t.bracketedList(n); ok {
			return items, nil
		}
		list := make([]any, len(n.Items))
		for i, item := range n.Items {
			var err error
			if list[i], err = t.value(item, input); err != nil {
				return nil, err
			}
		}
		return list, nil
	}
	return t.scalar(n, input)
}

// bracketedList handles a list written as [{{ Items }}], where the value supplies all its items.
// For example, the value "a, b" gives two items.
func (t *template) bracketedList(n *datafile.Node) (items []any, ok bool) {
	if len(n.Items) != 1 {
		return nil, false
	}
	mark := n.Items[0].Text
	text, isText := t.values[mark].(string)
	if !isText {
		return nil, false
	}

	// Look at the source, to exclude a quoted item and YAML's "- item" notation.
	bareInBrackets := regexp.MustCompile(`\[\s*` + mark + `\s*\]`)
	if !bareInBrackets.MatchString(t.text) {
		return nil, false
	}

	items, ok = parseBareValue("[" + text + "]").([]any)
	return items, ok
}

// scalar converts a node that is neither a map nor a list. The quotes around a reference decide
// the type of the result:
//
//	{{ X }}      a string value is parsed, so "5" becomes a number
//	"{{ X }}"    the value keeps its own type
//	'{{ X }}'    text; a list or map is written as JSON
//	a-{{ X }}    text
func (t *template) scalar(n *datafile.Node, input string) (any, error) {
	if value, isPlaceholder := t.values[n.Text]; isPlaceholder {
		text, isText := value.(string)
		bare := n.Kind != datafile.String // without quotes, a placeholder parses as a number
		if bare && isText {
			// A null sha256 fails the download, whereas "" would mean that there is no checksum.
			if text == "" && input == "sourceInfo" {
				return nil, nil //nolint:nilnil // JSON's null
			}
			return parseBareValue(text), nil
		}

		singleQuoted := strings.Contains(t.text, "'"+n.Text+"'")
		if !singleQuoted {
			return value, nil
		}
	}

	if t.mark.MatchString(n.Text) {
		return t.fill(n.Text), nil
	}
	v, _, err := convertNode(n)
	return v, err
}

// parseBareValue parses text as a JSON value, or as a YAML flow list or map. If it is neither, it
// returns text unchanged.
func parseBareValue(text string) any {
	if v, _, err := parseJSON([]byte(text)); err == nil {
		return v
	}

	startsCollection := strings.HasPrefix(text, "[") || strings.HasPrefix(text, "{")
	startsReference := strings.HasPrefix(text, "{{")
	if startsCollection && !startsReference {
		if v, _, err := parseYAML([]byte(text)); err == nil {
			return v
		}
	}
	return text
}

// fill replaces the placeholders in s. If s is a JSON object, such as the value of a nested
// document's StringMap, the result is a JSON object with the same keys.
func (t *template) fill(s string) string {
	isObject := strings.HasPrefix(strings.TrimSpace(s), "{") && json.Valid([]byte(s))

	var out strings.Builder
	inString := false
	copied := 0 // bytes of s
	for _, match := range t.mark.FindAllStringIndex(s, -1) {
		start, end := match[0], match[1]
		value, ok := t.values[s[start:end]]
		if !ok {
			continue
		}

		// Each unescaped quote since the last placeholder opens or closes a JSON string.
		before := s[copied:start]
		quotes := strings.Count(jsonEscape.ReplaceAllString(before, ""), `"`)
		if quotes%2 == 1 {
			inString = !inString
		}

		text := asText(value)
		if isObject {
			text = escapeForJSON(text, inString)
		}
		out.WriteString(before + text)
		copied = end
	}
	return out.String() + s[copied:]
}

var jsonEscape = lazyregexp.New(`\\.`)

// escapeForJSON returns text as part of a JSON string if inString is set, and otherwise as exactly
// one JSON value.
func escapeForJSON(text string, inString bool) string {
	if inString {
		withQuotes := asJSON(text)
		return withQuotes[1 : len(withQuotes)-1]
	}
	if json.Valid([]byte(text)) {
		return text
	}
	return asJSON(text)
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
