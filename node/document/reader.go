package document

// This file has the tools for reading decoded JSON or YAML: they check the types and keys of values,
// and report each problem with its path, line and column.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// spot is the path and source position of a value in a document.
type spot struct {
	path string
	at   *place
}

func (s spot) key(name string) spot {
	inner := spot{strings.TrimPrefix(s.path+"."+clip(name), "."), s.at}
	if s.at != nil && s.at.keys[name] != nil {
		inner.at = s.at.keys[name]
	}
	return inner
}

func (s spot) item(i int) spot {
	inner := spot{fmt.Sprintf("%s[%d]", s.path, i), s.at}
	if s.at != nil && i < len(s.at.items) {
		inner.at = s.at.items[i]
	}
	return inner
}

// problem returns an error at this location.
func (s spot) problem(format string, args ...any) Problem {
	p := Problem{Where: s.path, Text: fmt.Sprintf(format, args...)}
	if s.at != nil {
		p.Line, p.Column = s.at.line, s.at.column
	}
	return p
}

// warning returns a warning at this location.
func (s spot) warning(format string, args ...any) Problem {
	p := s.problem(format, args...)
	p.Warning = true
	return p
}

// reader turns a tree (decoded JSON or YAML) into a Document. Its methods record problems and
// continue with a zero value where they can, so that the author sees all problems at once.
type reader struct{ problems []Problem }

func (r *reader) fail(s spot, format string, args ...any) {
	r.problems = append(r.problems, s.problem(format, args...))
}

func (r *reader) warn(s spot, format string, args ...any) {
	r.problems = append(r.problems, s.warning(format, args...))
}

// object returns v as a map, without the keys whose value is null.
func (r *reader) object(s spot, v any) map[string]any {
	m, ok := v.(map[string]any)
	if !ok {
		r.fail(s, "expected a map, got %s", kindOf(v))
		return nil
	}
	m = maps.Clone(m)
	maps.DeleteFunc(m, func(_ string, v any) bool { return v == nil })
	return m
}

const unknownKey = "unknown key, ignored"

// checkKeys checks m for unknown keys. A likely misspelling of a known key is an error. Other keys,
// including those in ignored (which SSM also ignores), produce a warning.
func (r *reader) checkKeys(s spot, m map[string]any, known, ignored []string) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if slices.Contains(known, k) {
			continue
		}

		suggestion := ""
		if !slices.Contains(ignored, k) {
			suggestion = closestMatch(k, known)
		}
		switch {
		case suggestion == "":
			r.warn(s.key(k), unknownKey)
		case m[suggestion] != nil:
			r.fail(s.key(k), "unknown key %.64q, and %s is also set: remove one", k, suggestion)
		default:
			r.fail(s.key(k), "unknown key %.64q: did you mean %s?", k, suggestion)
		}
	}
}

// closestMatch returns the known word that word is probably a misspelling of, or "".
func closestMatch(word string, known []string) string {
	if len(word) > maxName {
		return ""
	}
	plain := func(s string) string {
		return strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(s))
	}

	const maxEdits, lettersPerEdit = 2, 4
	best, bestEdits := "", maxEdits+1
	for _, candidate := range known {
		edits := fleet.Slips(plain(word), plain(candidate))
		allowed := len(candidate) / lettersPerEdit // a short word resembles too many others
		if edits <= allowed && edits < bestEdits {
			best, bestEdits = candidate, edits
		}
	}
	return best
}

// text returns the string at key, or "" if the key is absent.
func (r *reader) text(s spot, m map[string]any, key string) string {
	v, there := m[key]
	text, ok := scalarText(v)
	if there && !ok {
		r.fail(s.key(key), "expected a string, got %s", kindOf(v))
	}
	return text
}
