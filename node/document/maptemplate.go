package document

// This file substitutes values into JSON or YAML text so that they cannot change the structure
// around them. Each reference becomes a numeric placeholder, the text is parsed, and the values go
// into the parsed tree. For a Name that contains a quote:
//
//	{"user": "{{ Name }}"}         the text
//	{"user": "908172635400000"}    the template, which is parsed
//	map[user:a"b]                  the result

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	"fleet/node/lib/datafile"
	"fleet/node/lib/lazyregexp"
)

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
	return t.convertMap(root, input)
}

// value converts a node and replaces its placeholders.
func (t *template) value(n *datafile.Node, input string) (any, error) {
	switch n.Kind {
	case datafile.Map:
		return t.convertMap(n, input)
	case datafile.List:
		return t.convertList(n, input)
	}
	return t.scalar(n, input)
}

func (t *template) convertMap(n *datafile.Node, input string) (map[string]any, error) {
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

		value, err := t.value(p.Value, input)
		if err != nil {
			return nil, err
		}
		m[key] = value
	}
	return m, nil
}

func (t *template) convertList(n *datafile.Node, input string) ([]any, error) {
	if items, ok := t.bracketedList(n); ok {
		return items, nil
	}

	list := make([]any, len(n.Items))
	for i, item := range n.Items {
		value, err := t.value(item, input)
		if err != nil {
			return nil, err
		}
		list[i] = value
	}
	return list, nil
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
			// The input sourceInfo describes a download, and can have "sha256": {{ Sum }}. An empty value
			// becomes null, which fails the download, because "" would turn off the checksum.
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
