package targets

// This file detects mistyped label selectors. Values can contain almost any character, so a
// typo can only be recognized by comparing with the hosts' actual labels.

import (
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

// readLabelValues returns the labels of the hosts that the caller can read.
func readLabelValues(ctx context.Context, api *client.Client) (labelValues, error) {
	nodes, err := Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil && fleet.KindOf(err) != fleet.Denied {
		return nil, err
	}
	return labelValuesOf(nodes), nil
}

// CheckLabels rejects label selectors that would select more hosts than intended. It returns
// notes about alternative values that look mistyped.
func CheckLabels(ctx context.Context, api *client.Client, texts []string) (notes []string, _ error) {
	var selectors []labelSelector
	for _, text := range texts {
		s, err := parseLabel(text)
		if err != nil {
			return nil, err
		}
		if s.negated || len(s.Values) > 1 { // a typo in any other selector matches no host
			selectors = append(selectors, s)
		}
	}
	if len(selectors) == 0 {
		return nil, nil
	}

	known, err := readLabelValues(ctx, api)
	if err != nil {
		return nil, err
	}
	for _, s := range selectors {
		if err := known.check(s); err != nil {
			return nil, err
		}
		if !s.negated {
			notes = append(notes, known.mistypedValues(s.LabelFilter)...)
		}
	}
	return notes, nil
}

// check returns an error if a selector would select more hosts than intended.
func (known labelValues) check(s labelSelector) error {
	for i, value := range s.Values {
		afterComma := i > 0
		switch {
		case known[s.Key][value]:
		case afterComma && known.isSelector(s.Key, value): // role=web,env=prod
			return operator.Usagef("label %s: a comma separates alternative values of %s, and no host has the value %q", s, s.Key, value).
				WithHint("to require several labels, repeat the flag: --label %s", SplitLabels(s.String()))
		case s.negated && fleet.CheckLabel(s.Key, value) != nil, // env!=prod*
			afterComma && strings.HasPrefix(value, "!"): // role=web,!db
			return operator.Usagef("label %s: no host can have the value %q, so it excludes nothing", s, value).
				WithHint("values are not patterns; list them as in --label KEY!=A,B")
		}
	}

	if s.negated && !s.mayBeAbsent {
		return known.checkExcluded(s.LabelFilter)
	}
	return nil
}

// mistypedValues returns a note for each value of f that no host has, but that resembles a real one.
func (known labelValues) mistypedValues(f fleet.LabelFilter) (notes []string) {
	for _, value := range f.Values {
		if nearKey, nearValue := known.nearest(f.Key, value); nearValue != "" && !known[f.Key][value] {
			notes = append(notes, fmt.Sprintf("no host has %s=%s; did you mean %s=%s?", f.Key, value, nearKey, nearValue))
		}
	}
	return notes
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
	if i := slices.IndexFunc(words, func(w string) bool { return strings.EqualFold(w, typed) }); i >= 0 {
		return words[i]
	}
	return nodeset.Nearest(words, typed)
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
