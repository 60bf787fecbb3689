package document

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// ExpandStored replaces each {{ssm:NAME}} in a caller's values with the stored parameter NAME, in
// one pass, as SSM does. For example, "--port={{ssm:/app/port}}" becomes "--port=8080".
//
// A reference to a secret is left as it is. find must return a secret placeholder only for a
// secret, because that is how secrets are recognized. Parameters that are declared WithStored are
// also left alone, because Bind expands them.
func ExpandStored(d *Document, parameters map[string][]string, find Find) (map[string][]string, error) {
	expanded := maps.Clone(parameters)
	r := resolver{values: map[string]any{}, find: find}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		p, declared := d.Parameters[name]
		if !declared || p.Interpolation == WithStored {
			continue
		}
		if references := storeReferences(strings.Join(parameters[name], "\n")); len(references) == 0 {
			continue
		}

		// Except in a list, a text may be a JSON object, whose structure a stored value must not change.
		isList := p.Type == StringList
		r.escapeJSON = !isList

		var values []string
		for _, text := range parameters[name] {
			texts, err := r.expand(text, isList)
			if err != nil {
				return nil, fmt.Errorf("parameter %s: %w", name, err)
			}
			values = append(values, texts...)
		}
		expanded[name] = values
	}
	return expanded, nil
}

// expand replaces the {{ssm:NAME}} references in text. If inList is set and text is a single
// reference to a StringList, it returns the list's elements.
func (r *resolver) expand(text string, inList bool) ([]string, error) {
	if err := r.loadNonSecrets(text); err != nil {
		return nil, err
	}

	expanded := r.resolveText(text)
	if r.addsReference(text, expanded) {
		return nil, ErrNestedReference()
	}

	// r.storedListElements may look up the stored parameter's type, and records a failure in r.findErr.
	const inScript = false
	if elements, ok := r.storedListElements(text, inScript); ok && inList {
		texts, _ := Strings(elements) // the elements of a StringList are strings
		return texts, nil
	}
	return []string{expanded}, r.findErr
}

// loadNonSecrets adds the stored parameters that text refers to as {{ssm:NAME}} to r.values.
// It leaves out secrets, so that their references are not replaced.
func (r *resolver) loadNonSecrets(text string) error {
	for _, match := range reference.FindAllStringSubmatch(text, -1) {
		key := match[1] // such as "ssm:/app/port"
		name, isStored := strings.CutPrefix(key, "ssm:")
		if !isStored || r.values[key] != nil {
			continue
		}

		value, err := r.find(Stored, name)
		if err != nil {
			return err
		}
		if !HasSecretMark(value) {
			r.values[key] = string(value)
		}
	}
	return nil
}

// addsReference reports whether expanding original has formed a new reference or secret
// placeholder. Checking each value alone is not enough: if the stored parameter a is
// "{{ssm-", then "{{ssm:a}}secure:key}}" expands to "{{ssm-secure:key}}".
func (r *resolver) addsReference(original, expanded string) bool {
	// With NUL in place of each value, only the references that the caller wrote remain.
	withoutValues := reference.ReplaceAllStringFunc(original, func(ref string) string {
		key := reference.FindStringSubmatch(ref)[1]
		if r.values[key] != nil {
			return "\x00"
		}
		return ref
	})

	sameReferences := slices.Equal(storeReferences(withoutValues), storeReferences(expanded))
	sameSecrets := slices.Equal(secretMark.FindAllString(withoutValues, -1), secretMark.FindAllString(expanded, -1))
	return !sameReferences || !sameSecrets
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
