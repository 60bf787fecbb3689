package targets

// This file detects mistyped label selectors. Values can contain almost any character, so a
// typo can only be recognized by comparing with the hosts' actual labels.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

// labelValues has the values that hosts have for each key.
type labelValues map[string]map[string]bool

func labelValuesOf(nodes []fleet.NodeView) labelValues {
	known := labelValues{}
	for _, n := range nodes {
		for key, value := range n.Labels {
			if known[key] == nil {
				known[key] = map[string]bool{}
			}
			known[key][value] = true
		}
	}
	return known
}

// CheckLabels rejects filters that evidently select more hosts than intended, and notes
// those that may. A value that some host has always passes.
func CheckLabels(ctx context.Context, api *client.Client, with, without []fleet.LabelFilter) (notes []string, _ error) {
	hasAlternatives := slices.ContainsFunc(with, func(f fleet.LabelFilter) bool { return len(f.Values) > 1 })
	if len(without) == 0 && !hasAlternatives {
		return nil, nil // a typo here cannot select extra hosts
	}

	// A caller who may not list hosts is checked as if no host had labels.
	nodes, err := Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil && fleet.KindOf(err) != fleet.Denied {
		return nil, err
	}
	return labelValuesOf(nodes).check(with, without)
}

func (known labelValues) check(with, without []fleet.LabelFilter) (notes []string, _ error) {
	var filters []typedFilter
	for _, f := range with {
		filters = append(filters, typedFilter{LabelFilter: f})
	}
	for _, f := range without {
		filters = append(filters, typedFilter{LabelFilter: f, negated: true})
	}

	for _, f := range filters {
		for i := range f.Values {
			note, err := known.checkValue(f, i, without)
			if err != nil {
				return nil, err
			}
			if note != "" {
				notes = append(notes, note)
			}
		}
	}
	return notes, nil
}

// typedFilter is one label selector: KEY=A,B or, if it is negated, KEY!=A,B.
type typedFilter struct {
	fleet.LabelFilter
	negated bool
}

// checkValue returns an error if the value of f at an index is evidently a mistake, and a note
// if it may be one. without has all negated filters.
func (known labelValues) checkValue(f typedFilter, index int, without []fleet.LabelFilter) (note string, _ error) {
	value := f.Values[index]
	if known[f.Key][value] {
		return "", nil
	}

	nearKey, nearValue := known.nearest(f.Key, value)
	misspelled := nearValue != "" && sameWord(nearValue, value)
	if misspelled && listed(slices.Concat(without, []fleet.LabelFilter{f.LabelFilter}), nearKey, nearValue) {
		return "", nil // the filters deliberately list several spellings
	}

	op := "="
	if f.negated {
		op = "!="
	}
	typed := f.Key + op + strings.Join(f.Values, ",")
	afterComma := index > 0

	// These mistakes would select more hosts than intended.
	switch {
	case afterComma && known.isSelector(f.Key, value): // role=web,env=prod
		return "", operator.Usagef("label %s: a comma separates alternative values of %s, and no host has the value %q", typed, f.Key, value).
			WithHint("to require several labels, repeat the flag: --label %s", SplitLabels(typed))
	case f.negated && strings.Contains(value, " ") && known.isSelector(f.Key, value): // role!=db env=prod
		return "", operator.Usagef("label %s: no host has the value %q, so it excludes nothing", typed, value).
			WithHint("to require several labels, repeat --label for each")
	case f.negated && fleet.CheckLabel(f.Key, value) != nil,
		afterComma && strings.HasPrefix(value, "!"): // role=web,!db
		return "", operator.Usagef("label %s: no host can have the value %q, so it excludes nothing", typed, value).
			WithHint("values are not patterns; list them as in --label KEY!=A,B")
	case f.negated && misspelled && sameWord(nearKey, f.Key): // env!=Prod, where hosts have env=prod
		return "", operator.Usagef("label %s: no host has %s=%s, so it excludes nothing", typed, f.Key, value).
			WithHint("did you mean %s!=%s?", nearKey, nearValue)
	}

	// Any other unknown value may be intended.
	switch {
	case nearValue != "":
		return fmt.Sprintf("no host has %s=%s; did you mean %s?", f.Key, value, nearKey+op+nearValue), nil
	case f.negated:
		return fmt.Sprintf("%s!=%s excludes nothing: no host has that label; list the labels with: fleet node ls", f.Key, value), nil
	case afterComma && known[value] != nil: // role=web,env, where env is a key
		return fmt.Sprintf("label %s: %q is read as a value of %s, which no host has", typed, value, f.Key), nil
	}
	return "", nil
}

func listed(filters []fleet.LabelFilter, key, value string) bool {
	return slices.ContainsFunc(filters, func(f fleet.LabelFilter) bool { return f.Key == key && slices.Contains(f.Values, value) })
}

// isSelector reports whether a value in the list of a key was meant as a second label.
// For example, role=web,env=prod gives role the value "env=prod". A value with an equal sign counts
// as a label if it starts with a known key, or if no real value of its own key has an equal sign.
func (known labelValues) isSelector(key, value string) bool {
	other, _, ok := strings.Cut(value, "=")
	if !ok {
		return false
	}
	if known[strings.Trim(other, " !")] != nil {
		return true
	}

	for real := range known[key] {
		if strings.Contains(real, "=") {
			return false // such values are usual for this key
		}
	}
	return true
}

// SplitLabels rewrites kubectl's a=1,b=2 as repeated flags.
func SplitLabels(text string) string {
	parts := strings.Split(text, ",")
	text = parts[0]
	for _, part := range parts[1:] {
		if strings.Contains(part, "=") {
			text += " --label " + strings.TrimSpace(part)
		} else {
			text += "," + part
		}
	}
	return text
}

// nearest returns the real key and value that resemble the typed ones, or "" for either.
func (known labelValues) nearest(key, value string) (string, string) {
	key = nearestWord(slices.Sorted(maps.Keys(known)), key)
	return key, nearestWord(slices.Sorted(maps.Keys(known[key])), value)
}

func nearestWord(words []string, typed string) string {
	if slices.Contains(words, typed) {
		return typed
	}
	if i := slices.IndexFunc(words, func(w string) bool { return sameWord(w, typed) }); i >= 0 {
		return words[i]
	}
	return nodeset.Nearest(words, typed)
}

// abbreviations has the environments that teams spell in several ways.
var abbreviations = map[string]string{"production": "prod", "prd": "prod", "staging": "stage", "stg": "stage", "development": "dev"}

// sameWord reports whether a and b are equal apart from case, stray spaces or equal signs, a
// common abbreviation, or two swapped letters. Other small differences, as between b6 and b7,
// may be intended.
func sameWord(a, b string) bool {
	a = strings.ToLower(a)
	b = strings.ToLower(strings.Trim(b, " ="))
	if differBySwappedLetters(a, b) {
		return true
	}
	return cmp.Or(abbreviations[a], a) == cmp.Or(abbreviations[b], b)
}

// differBySwappedLetters reports whether swapping two adjacent letters of b gives a, as with "prod"
// and "prdo". Both must be in lower case. Digits do not count: rack12 is not a typo for rack21.
func differBySwappedLetters(a, b string) bool {
	const minLength = 3
	if len(b) < minLength {
		return false
	}

	for i := 1; i < len(b); i++ {
		bothLetters := b[i-1] >= 'a' && b[i] >= 'a'
		swapped := []byte(b)
		swapped[i-1], swapped[i] = b[i], b[i-1]
		if bothLetters && a == string(swapped) {
			return true
		}
	}
	return false
}

// SuggestLabel explains why filters matched no host, or returns "".
func SuggestLabel(ctx context.Context, api *client.Client, filters []fleet.LabelFilter) string {
	if len(filters) == 0 {
		return ""
	}
	nodes, _ := Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true}) // on an error, there is no suggestion
	return SuggestLabelAmong(nodes, filters...)
}

// SuggestLabelAmong is SuggestLabel for hosts that the caller has already read.
func SuggestLabelAmong(nodes []fleet.NodeView, filters ...fleet.LabelFilter) string {
	known := labelValuesOf(nodes)
	for _, f := range filters {
		matches := func(n fleet.NodeView) bool { return fleet.HasLabels(n.Labels, []fleet.LabelFilter{f}) }
		if slices.ContainsFunc(nodes, matches) {
			continue // this filter is not the cause
		}

		switch key, value := known.nearest(f.Key, strings.Join(f.Values, ",")); {
		case key == "": // no key is similar, so try the next filter
		case len(f.Values) == 0:
			return fmt.Sprintf("did you mean the label %s?", key)
		case value != "":
			return fmt.Sprintf("did you mean %s=%s?", key, value)
		default:
			values := slices.Sorted(maps.Keys(known[key]))
			return fmt.Sprintf("the values of %s are: %s", key, operator.Some(values))
		}
	}
	return ""
}

// respell turns role:web and SSM's tag:role=web into role=web, or returns "".
func respell(text string) string {
	text = strings.TrimPrefix(text, "tag:")
	key, value, ok := strings.Cut(text, "=")
	if !ok {
		key, value, ok = strings.Cut(text, ":")
	}

	key = strings.TrimSpace(key)
	if !ok || fleet.CheckLabel(key, "") != nil {
		return ""
	}
	return key + "=" + strings.TrimSpace(value)
}
