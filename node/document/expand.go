package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// ExpandStored replaces {{ssm:NAME}} in a caller's values in one pass, as SSM does. References
// to secrets remain, as do the parameters that Bind expands itself. find must return a secret
// placeholder only for a secret.
func ExpandStored(d *Document, parameters map[string][]string, find Find) (map[string][]string, error) {
	expanded := maps.Clone(parameters)
	r := resolver{values: map[string]any{}, find: find}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		p, declared := d.Parameters[name]
		if !declared || p.Interpolation == WithStored || len(storeReferences(strings.Join(parameters[name], "\n"))) == 0 {
			continue
		}

		r.escapeJSON = p.Type != StringList
		expanded[name] = nil
		for _, text := range parameters[name] {
			texts, err := r.expand(text, p.Type == StringList)
			if err != nil {
				return nil, fmt.Errorf("parameter %s: %w", name, err)
			}
			expanded[name] = append(expanded[name], texts...)
		}
	}
	return expanded, nil
}

// expand replaces the {{ssm:NAME}} references in text. If inList is set and text is a single
// reference to a StringList, it returns the list's elements.
func (r *resolver) expand(text string, inList bool) ([]string, error) {
	for _, m := range reference.FindAllStringSubmatch(text, -1) {
		if name, plain := strings.CutPrefix(m[1], "ssm:"); plain && r.values[m[1]] == nil {
			value, err := r.find(Stored, name)
			if err != nil {
				return nil, err
			}
			if !HasSecretMark(value) {
				r.values[m[1]] = string(value)
			}
		}
	}

	// The values must not add a reference, even in combination with the text around them. To
	// detect that, compare the result with a copy that has NUL in place of each value.
	own := reference.ReplaceAllStringFunc(text, func(ref string) string {
		if r.values[reference.FindStringSubmatch(ref)[1]] != nil {
			return "\x00"
		}
		return ref
	})
	expanded := r.text(text)
	sameReferences := slices.Equal(storeReferences(own), storeReferences(expanded))
	sameSecrets := slices.Equal(secretMark.FindAllString(own, -1), secretMark.FindAllString(expanded, -1))
	if !sameReferences || !sameSecrets {
		return nil, ErrNestedReference()
	}

	if elements, ok := r.list(text, false); ok && inList {
		texts, _ := Strings(elements)
		return texts, nil
	}
	return []string{expanded}, r.findErr
}

// ErrNestedReference returns the error for a stored parameter whose value refers to a secret
// or another parameter.
func ErrNestedReference() error {
	return fleet.CodeErrorf(fleet.Invalid, codeParameters, "the value of a stored parameter cannot refer to a secret or another parameter")
}

// RefersTo reports whether a text has a reference to a stored parameter, NAME or NAME:SELECTOR.
func RefersTo(text []byte, name string) bool {
	return slices.ContainsFunc(reference.FindAllSubmatch(text, -1), func(m [][]byte) bool {
		referred, stored := cutStored(string(m[1]))
		return stored && referred == name
	})
}
