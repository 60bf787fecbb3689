package folder

// This file reads the labels that limit a rule of a role to some hosts, such as "Labels: {env: prod,
// role: [web, db]}". A *value is a node of the parsed YAML or JSON.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/policy"
)

// labelsOf reads a map of labels, or a list of KEY=VALUE.
func labelsOf(key string, v *value) (labels []string, err error) {
	if v.Kind != datafile.Map {
		return textsOf(key, v)
	}
	for _, p := range v.Pairs {
		values, err := textsOf("label "+p.Key, p.Value)
		if err != nil {
			return nil, err
		}
		if len(values) == 0 || strings.Contains(p.Key, "=") {
			return nil, p.Errorf("invalid label %.140q: expected KEY: VALUE", p.Key)
		}
		labels = append(labels, p.Key+"="+strings.Join(values, ","))
	}
	return labels, nil
}

// WithLabels limits a rule to the hosts that have all labels, each KEY=VALUE or KEY=A,B.
// A rule holds only one value per key, so it returns one rule for each combination of values:
// env=prod and role=web,db give a rule for the web hosts in prod, and one for the db hosts in prod.
func WithLabels(r fleet.AccessRule, labels []string) ([]fleet.AccessRule, error) {
	rules := []fleet.AccessRule{r}
	for _, label := range labels {
		key, values, err := splitLabel(label)
		if err != nil {
			return nil, err
		}

		rules, err = combineWithValues(rules, key, values)
		if err != nil {
			return nil, err
		}
	}
	return rules, nil
}

// combineWithValues returns a copy of each rule for each value of a label.
func combineWithValues(rules []fleet.AccessRule, key string, values []string) (combined []fleet.AccessRule, _ error) {
	for _, rule := range rules {
		for _, value := range values {
			if old, set := rule.Labels[key]; set && old != value {
				return nil, fmt.Errorf("label %s cannot be both %q and %q: to allow either, write %s=%s,%s", key, old, value, key, old, value)
			}

			narrowed := rule
			narrowed.Labels = map[string]string{key: value} // the copies must not share a map
			maps.Copy(narrowed.Labels, rule.Labels)
			combined = append(combined, narrowed)
			if len(combined) > policy.MaxRules || len(narrowed.Labels) > policy.MaxItems {
				return nil, fmt.Errorf("the labels exceed the limit of %d keys or %d combinations of values", policy.MaxItems, policy.MaxRules)
			}
		}
	}
	return combined, nil
}

// splitLabel splits "role=web,db" into its key and its sorted, distinct values. It ignores spaces
// around the items of a list. A single value keeps its spaces, unless the form is "KEY = VALUE".
func splitLabel(label string) (key string, values []string, err error) {
	key, list, ok := strings.Cut(label, "=")
	if strings.HasSuffix(key, " ") { // KEY = VALUE
		list = strings.TrimSpace(list)
	}
	key = strings.TrimSpace(key)
	switch {
	case !ok:
		return "", nil, fmt.Errorf("invalid label %.140q: expected KEY=VALUE", label)
	case strings.HasSuffix(key, "!"):
		return "", nil, fmt.Errorf("invalid label %.140q: rules cannot exclude hosts; list the allowed values as KEY=A,B", label)
	case strings.ContainsAny(label, "*?"):
		return "", nil, fmt.Errorf("invalid label %.140q: rules do not support wildcards; list the allowed values as KEY=A,B", label)
	}

	several := strings.Contains(list, ",")
	for value := range strings.SplitSeq(list, ",") {
		if several {
			value = strings.TrimSpace(value)
			if value == "" || strings.Contains(value, "=") {
				return "", nil, fmt.Errorf("invalid label %.140q: commas separate the values of one key; specify each key separately", label)
			}
		}
		if err := fleet.CheckLabel(key, value); err != nil {
			return "", nil, err
		}
		values = append(values, value)
	}
	slices.Sort(values)
	return key, slices.Compact(values), nil
}
