package document

import (
	"encoding/json"
	"errors"
	"slices"

	"fleet/node/lib/datafile"
)

// This file lets the reader of runbooks use the same syntax, positions, messages and parameter
// declarations as Command documents.
//
// A "tree" is parsed JSON or YAML: nested map[string]any and []any, with scalars as leaves. The
// caller of ReadWith walks the tree, and keeps a Spot beside each value so that a problem can name
// its path and line. Spot and Reader are exported wrappers of this package's spot and reader.

// RunbookSchema is the schemaVersion of runbooks.
const RunbookSchema = "0.3"

// SchemaOf returns the schemaVersion of a tree, or "".
func SchemaOf(tree any) string {
	m, _ := tree.(map[string]any)
	if m["schemaVersion"] == nil {
		return ""
	}
	return asText(m["schemaVersion"])
}

// Spot is the path and position of a value.
type Spot struct{ spot }

// Key returns the spot of a map's key. A missing key has the position of the map.
func (s Spot) Key(name string) Spot { return Spot{s.key(name)} }

// Item returns the spot of a list's item.
func (s Spot) Item(i int) Spot { return Spot{s.item(i)} }

// Named returns the same position with another path.
func (s Spot) Named(path string) Spot { return Spot{spot{path: path, at: s.at}} }

// Line returns the line of a value, counted from 1, or 0 if its position is unknown.
func (s Spot) Line() int {
	if s.at == nil {
		return 0
	}
	return s.at.line
}

// Reader collects the problems of a tree.
type Reader struct{ reader }

// ReadWith parses JSON or YAML and, unless that fails, calls read with its tree. It returns all
// problems in the order of their lines, and whether they are only warnings.
func ReadWith(content []byte, read func(r *Reader, root Spot, tree any)) (problems []Problem, valid bool) {
	tree, at, problems := readTree(content)
	if problems != nil {
		return problems, false
	}

	r := &Reader{}
	read(r, Spot{spot{at: at}}, tree)
	sortProblems(r.problems)

	firstError := slices.IndexFunc(r.problems, func(p Problem) bool { return !p.Warning })
	valid = firstError < 0
	if !valid {
		if explained, found := explainNoBreakSpace(content, r.problems[firstError]); found {
			r.problems[firstError] = explained
			sortProblems(r.problems) // its position has changed
		}
	}
	return slices.Compact(r.problems), valid
}

// explainNoBreakSpace looks for a no-break space where the syntax needs an ordinary one. The two
// look alike, so the author cannot see the cause of the resulting error p. If there is such a space,
// it returns a problem that points to it and includes the text of p.
func explainNoBreakSpace(content []byte, p Problem) (explained Problem, found bool) {
	// ExplainSpace returns the error unchanged if it finds nothing.
	err := datafile.ExplainSpace(content, errors.New(p.String()))
	var atSpace *datafile.Error
	if !errors.As(err, &atSpace) {
		return Problem{}, false
	}
	return Problem{Line: int(atSpace.Line), Column: int(atSpace.Column), Text: atSpace.Text}, true
}

// Fail reports an error.
func (r *Reader) Fail(s Spot, format string, args ...any) { r.fail(s.spot, format, args...) }

// Warn reports a warning.
func (r *Reader) Warn(s Spot, format string, args ...any) { r.warn(s.spot, format, args...) }

// Object returns a copy of a map without its null values. For any other value it fails and returns nil.
func (r *Reader) Object(s Spot, v any) map[string]any { return r.object(s.spot, v) }

// Keys rejects the keys that look like a typing error, and warns of other unknown keys.
func (r *Reader) Keys(s Spot, m map[string]any, known []string) { r.checkKeys(s.spot, m, known, nil) }

// Text returns the string at a key, or "" if the key is absent.
func (r *Reader) Text(s Spot, m map[string]any, key string) string { return r.text(s.spot, m, key) }

// Parameter reads the declaration of a parameter.
func (r *Reader) Parameter(s Spot, v any) Parameter { return r.parameter(s.spot, v) }

// Meant returns the entry of known that word is probably a typo for, or "".
func Meant(word string, known []string) string { return closestMatch(word, known) }

// KindOf names the type of a tree's value, as in "a list".
func KindOf(v any) string {
	if _, ok := v.(json.Number); ok {
		return "a number"
	}
	return kindOf(v)
}

// Decoded returns a copy of a tree as encoding/json decodes it with UseNumber.
func Decoded(v any) any {
	switch v := v.(type) {
	case int64, float64, spelledNumber:
		return json.Number(asJSON(v))
	case []any:
		list := make([]any, len(v))
		for i, item := range v {
			list[i] = Decoded(item)
		}
		return list
	case map[string]any:
		m := make(map[string]any, len(v))
		for key, item := range v {
			m[key] = Decoded(item)
		}
		return m
	}
	return v
}
