package paramstore

// This file implements SSM's ParameterFilters, such as {Key: Name, Option: BeginsWith, Values: [/app]}.
// SSM treats "name" and "/name" as one parameter, so names are compared in their rooted form, with
// the leading slash.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/lib/awsjson"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// Limits of a filter, from SSM's service model.
const (
	maxFilterValues = 50
	maxFilterValue  = 1024
)

// filter reports whether a version of a parameter belongs in a listing.
type filter func(*Version) bool

// filterFields returns the text that each filter key compares.
var filterFields = map[string]func(*Version) string{
	"Name":     func(v *Version) string { return rooted(v.Name) },
	"Path":     func(v *Version) string { return v.Name },
	"Type":     typeOf,
	"KeyId":    keyOf,
	"Tier":     TierOf,
	"DataType": dataTypeOf,
}

// filterEnums lists the valid values of the keys that have a fixed set.
var filterEnums = map[string][]string{
	"Type": {definition.TypeString, definition.TypeStringList, definition.TypeSecureString},
	"Tier": {TierStandard, TierAdvanced, TierIntelligent},
}

// isBelow reports whether a parameter is below a path. Flat names are below "/".
func isBelow(name, path string, recursive bool) bool {
	rest, below := strings.CutPrefix(rooted(name), strings.TrimRight(path, "/")+"/")
	return below && (recursive || !strings.Contains(rest, "/"))
}

// cutLabelFilter returns the values of the Label filter and the remaining filters.
func cutLabelFilter(filters []ssm.ParameterStringFilter) (labels []string, others []ssm.ParameterStringFilter, err error) {
	for _, f := range filters {
		if f.Key != "Label" {
			others = append(others, f)
			continue
		}
		if f.Option != "" && f.Option != "Equals" {
			return nil, nil, awsjson.Errorf("InvalidFilterOption", "the filter Label does not support the option %.80q", f.Option)
		}
		if err := checkValues(f); err != nil {
			return nil, nil, err
		}
		if labels != nil && !slices.Equal(labels, f.Values) {
			return nil, nil, awsjson.Errorf("InvalidFilterKey", "only one Label filter is supported: to match any of several labels, list them as its values")
		}
		labels = f.Values
	}
	return labels, others, nil
}

func checkValues(f ssm.ParameterStringFilter) error {
	if len(f.Values) == 0 {
		return awsjson.Errorf("InvalidFilterValue", "the filter %s has no values", f.Key)
	}
	invalid := func(s string) bool { return s == "" || len(s) > maxFilterValue }
	if len(f.Values) > maxFilterValues || slices.ContainsFunc(f.Values, invalid) {
		return awsjson.Invalidf("the filter %s takes at most %d values of 1 to %d characters", f.Key, maxFilterValues, maxFilterValue)
	}
	return nil
}

// compileFilters validates filters and returns one that matches if all of them do.
func (s Store) compileFilters(filters []ssm.ParameterStringFilter) (filter, error) {
	var all []filter
	for _, f := range filters {
		one, err := s.compileFilter(f)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return func(v *Version) bool {
		for _, matches := range all {
			if !matches(v) {
				return false
			}
		}
		return true
	}, nil
}

// compileFilter returns a filter that matches if any of its values does.
func (s Store) compileFilter(f ssm.ParameterStringFilter) (filter, error) {
	field := filterFields[f.Key]
	if s.TagPrefix != "" && strings.HasPrefix(f.Key, "tag:") {
		key := s.TagPrefix + strings.TrimPrefix(f.Key, "tag:")
		if len(f.Values) == 0 { // any value
			return func(v *Version) bool {
				_, tagged := v.Annotations[key]
				return tagged
			}, nil
		}
		field = func(v *Version) string { return v.Annotations[key] }
	}
	if field == nil {
		return nil, awsjson.Errorf("InvalidFilterKey", "invalid filter key %.80q: expected Name, Path, Type, KeyId, Tier or DataType", f.Key)
	}

	match := comparisonFor(f)
	if match == nil {
		return nil, awsjson.Errorf("InvalidFilterOption", "the filter %s does not support the option %.80q", f.Key, f.Option)
	}

	values, err := normalizedValues(f, cmp.Or(f.Option, "Equals"))
	if err != nil {
		return nil, err
	}
	return func(v *Version) bool {
		text := field(v)
		return slices.ContainsFunc(values, func(value string) bool { return match(text, value) })
	}, nil
}

// comparisonFor returns the function that compares a parameter's field with one value of a filter,
// or nil if the filter's key does not support its option.
func comparisonFor(f ssm.ParameterStringFilter) func(text, value string) bool {
	if f.Key == "Path" {
		switch f.Option {
		case "", "OneLevel", "Recursive":
			recursive := f.Option == "Recursive"
			return func(name, path string) bool { return isBelow(name, path, recursive) }
		}
		return nil
	}

	switch {
	case f.Option == "" || f.Option == "Equals":
		return func(text, value string) bool { return text == value }
	case f.Option == "BeginsWith":
		return strings.HasPrefix
	case f.Option == "Contains" && f.Key == "Name":
		return strings.Contains
	}
	return nil
}

// normalizedValues validates the values of a filter, and returns them in the form that is compared.
func normalizedValues(f ssm.ParameterStringFilter, option string) ([]string, error) {
	if err := checkValues(f); err != nil {
		return nil, err
	}

	values := slices.Clone(f.Values)
	for i := range values {
		if f.Key == "Name" || f.Key == "Path" {
			trimmed, err := trimName(values[i])
			if err != nil {
				return nil, err
			}
			values[i] = trimmed
		}

		switch enum := filterEnums[f.Key]; {
		case f.Key == "Path" && values[i][0] != '/':
			return nil, awsjson.Errorf("InvalidFilterValue", "the path %.200q does not begin with /", values[i])
		case enum != nil && option == "Equals" && !slices.Contains(enum, values[i]):
			return nil, awsjson.Errorf("InvalidFilterValue", "invalid %s %.80q: expected one of %s", f.Key, values[i], strings.Join(enum, ", "))
		case f.Key == "Name" && option != "Contains": // a substring need not start at the root
			values[i] = rooted(values[i])
		}
	}
	return values, nil
}

// candidateNamesOrPrefix reduces the parameters to scan for a set of valid filters. It returns either all
// candidate names or a prefix that they share. A top-level name yields no prefix, because it
// can be stored as "name" or "/name".
func candidateNamesOrPrefix(filters []ssm.ParameterStringFilter) (names []string, prefix string) {
	// All filters must match, so the prefix of any one is safe. Of two nested prefixes, max picks
	// the longer.
	for _, f := range filters {
		switch {
		case f.Key == "Name" && cmp.Or(f.Option, "Equals") == "Equals":
			for _, value := range f.Values {
				name := rooted(strings.TrimSpace(value))
				names = append(names, spellings(name)...)
			}
			slices.Sort(names)
			return slices.Compact(names), ""
		case len(f.Values) != 1:
			continue // alternatives need not share a prefix
		case f.Key == "Path":
			prefix = max(prefix, prefixOf(strings.TrimSpace(f.Values[0])))
		case f.Key == "Name" && f.Option == "BeginsWith":
			start := rooted(strings.TrimSpace(f.Values[0]))
			if nested := strings.Count(start, "/") > 1; nested {
				prefix = max(prefix, start)
			}
		}
	}
	return nil, prefix
}

// prefixOf returns the common prefix of the names below a path.
func prefixOf(path string) string {
	if path = strings.TrimRight(path, "/"); path == "" {
		return ""
	}
	return path + "/"
}
