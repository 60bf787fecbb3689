package folder

// This file reads and writes role files. A *value is a node of the parsed YAML or JSON. A fieldTable
// lists the keys that a map can have, and parseInto(&field, parse) stores the value of one key. The
// parsers have names such as stringOf, and receive the key only to name it in errors.

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/spec/policy"
)

// A role file has the keys of fleet.AccessRole. The file's name is the role's name.
//
//	kind: role
//	Rules:
//	  - Operations: [SendCommand]
//	    Labels: {role: web}
//	    Documents: [Restart-App]
const kindRole = "role"

// MaxRoleFile limits a role file, in bytes.
const MaxRoleFile = 1 << 20

// isRole recognizes a role by its kind, or by rules that have operations.
func isRole(tree *value) bool {
	if kind := get(tree, "kind"); kind != nil {
		return strings.EqualFold(textOf(kind), kindRole)
	}
	rules := get(tree, "Rules")
	return rules != nil && slices.ContainsFunc(listOf(rules), func(rule *value) bool { return get(rule, "Operations") != nil })
}

// ParseRole reads a role file in YAML or JSON. It checks only the structure. A document's
// Parameters are nil if the file omits them, and empty if the file allows none.
func ParseRole(b []byte) (*fleet.AccessRole, error) {
	tree, err := datafile.Parse(b, datafile.Options{MaxSize: MaxRoleFile})
	if err != nil {
		return nil, err
	}
	if tree.Kind == datafile.Null {
		return nil, errors.New("file is empty")
	}

	role := new(fleet.AccessRole)
	fields := fieldTable{
		{"kind", func(_ string, v *value) error {
			if !isRole(tree) {
				return v.Errorf("invalid kind %.40q: expected role", textOf(v))
			}
			return nil
		}},
		{"Description", parseInto(&role.Description, stringOf)},
		{"Rules", parseInto(&role.Rules, ruleListOf)},
		{"Approvers", parseInto(&role.Approvers, approversOf)},
		{"MaxDuration", parseInto(&role.MaxDuration, maxDurationOf)},
		{"KillAtExpiry", parseInto(&role.KillAtExpiry, boolOf)},
		{"Name", ignored}, {"Version", ignored}, {"BuiltIn", ignored}, // printed by "fleet role show"
	}
	if err := fields.read(tree); err != nil {
		return nil, datafile.ExplainSpace(b, err)
	}

	if len(role.Rules) == 0 {
		return nil, datafile.ExplainSpace(b, errors.New("no rules defined: expected a list under Rules"))
	}
	return role, nil
}

func ruleListOf(_ string, v *value) (all []fleet.AccessRule, _ error) {
	for _, item := range listOf(v) {
		rules, err := rulesOf(item)
		if err != nil {
			return nil, err
		}
		all = append(all, rules...)
		if len(all) > policy.MaxRules {
			return nil, item.Errorf("the role exceeds the limit of %d rules", policy.MaxRules)
		}
	}
	return all, nil
}

func maxDurationOf(key string, v *value) (string, error) {
	text, err := stringOf(key, v)
	if err != nil {
		return "", err
	}
	if strings.TrimSpace(text) == "" { // it must not mean "no limit"
		return "", v.Errorf("MaxDuration is empty: set a duration such as 2h, or remove the key")
	}
	return text, nil
}

// approversOf reads a map with the keys of fleet.Approvers, or only the names. Required defaults to 1.
func approversOf(key string, v *value) (a *fleet.Approvers, err error) {
	a = &fleet.Approvers{Required: 1}
	if v.Kind == datafile.Map {
		fields := fieldTable{{"From", parseInto(&a.From, approverNamesOf)}, {"Required", parseInto(&a.Required, countOf)}}
		err = fields.read(v)
	} else {
		a.From, err = approverNamesOf(key, v)
	}
	if err != nil {
		return nil, err
	}

	if len(a.From) == 0 { // an empty list must not mean "no approval needed"
		return nil, v.Errorf("Approvers is empty: list the approvers under From, or remove the key")
	}
	return a, nil
}

func approverNamesOf(_ string, v *value) (names []string, _ error) {
	for _, item := range listOf(v) {
		switch {
		case isRolePair(item):
			names = append(names, fleet.RolePrefix+item.Pairs[0].Value.Text)
		case isText(item):
			names = append(names, item.Text)
		default:
			return nil, item.Errorf("invalid approver: expected an operator or role:NAME")
		}
	}
	return names, nil
}

// isRolePair recognizes "role: NAME", which YAML reads as a map because of the space.
func isRolePair(v *value) bool {
	return len(v.Pairs) == 1 && strings.EqualFold(v.Pairs[0].Key+":", fleet.RolePrefix) && isText(v.Pairs[0].Value)
}

// FormatRole returns a role as a file.
func FormatRole(role *fleet.AccessRole) ([]byte, error) {
	b, err := json.Marshal(struct {
		Kind string `json:"kind"`
		*fleet.AccessRole
	}{kindRole, role})
	if err != nil {
		return nil, fmt.Errorf("encode the role: %w", err)
	}
	text, err := datafile.ToYAML(b)
	return []byte(text), err
}

// rulesOf parses one rule, and expands it into several if a label has several values.
func rulesOf(v *value) ([]fleet.AccessRule, error) {
	var r fleet.AccessRule
	var labels []string
	fields := fieldTable{
		{"Operations", parseInto(&r.Operations, textsOf)},
		{"Labels", parseInto(&labels, labelsOf)},
		{"Documents", parseInto(&r.Documents, documentRulesOf)},
		{"Voters", parseInto(&r.Voters, boolOf)},
		{"Accounts", parseInto(&r.Accounts, textsOf)},
		{"Groups", parseInto(&r.Groups, textsOf)},
		{"Paths", parseInto(&r.Paths, textsOf)},
		{"Prefixes", parseInto(&r.Prefixes, textsOf)},
		{"Tunnels", parseInto(&r.Tunnels, textsOf)},
	}

	// An empty list looks as if it allows nothing, but would be stored as no restriction. So every
	// key rejects null, [] and {}.
	if err := fields.wrap(rejectNull).read(v); err != nil {
		return nil, err
	}

	rules, err := WithLabels(r, labels)
	if err != nil {
		return nil, v.Errorf("%v", err)
	}
	return rules, nil
}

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

func documentRulesOf(_ string, v *value) (rules []fleet.DocumentRule, _ error) {
	for _, item := range listOf(v) {
		d, err := documentRuleOf(item)
		if err != nil {
			return nil, err
		}
		rules = append(rules, d)
	}
	return rules, nil
}

// documentRuleOf reads a document's name, or a map with the keys of fleet.DocumentRule.
func documentRuleOf(v *value) (d fleet.DocumentRule, err error) {
	if isText(v) {
		return fleet.DocumentRule{Name: v.Text}, nil
	}

	fields := fieldTable{
		{"Name", func(_ string, v *value) error {
			d.Name = textOf(v)
			return nil
		}},
		{"Parameters", requireMap(parseInto(&d.Parameters, allowedValuesOf))},
		{"SHA256", parseInto(&d.SHA256, digestsOf)},
		{"Includes", requireMap(parseInto(&d.Includes, includesOf))},
	}
	if err := fields.read(v); err != nil {
		return d, err
	}

	if len(d.Includes) > 0 && len(d.SHA256) == 0 {
		return d, v.Errorf("Includes requires SHA256: remove both to allow the current versions")
	}
	return d, nil
}

func requireMap(read keyReader) keyReader {
	return func(key string, v *value) error {
		if v.Kind != datafile.Map {
			return v.Errorf("%s must be a map; use {} for none", key)
		}
		return read(key, v)
	}
}

func allowedValuesOf(key string, v *value) (map[string][]string, error) {
	values, err := parameterValuesOf(key, v)
	if err != nil {
		return nil, fmt.Errorf("%w; use [] to allow any value", err)
	}
	return values, nil
}

func digestsOf(key string, v *value) ([]string, error) {
	digests, err := textsOf(key, v)
	if err != nil {
		return nil, err
	}
	if len(digests) == 0 {
		return nil, v.Errorf("SHA256 is empty: remove the key to allow the current version")
	}
	return digests, nil
}

func includesOf(_ string, v *value) (map[string]string, error) {
	includes := map[string]string{}
	for _, p := range v.Pairs {
		includes[p.Key] = textOf(p.Value)
	}
	return includes, nil
}

func parameterValuesOf(key string, v *value) (map[string][]string, error) {
	if v.Kind != datafile.Map {
		return nil, v.Errorf("%s must be a map of NAME: VALUE", key)
	}

	parameters := map[string][]string{}
	for _, p := range v.Pairs {
		values, err := textsOf("parameter "+p.Key, p.Value)
		if err != nil {
			return nil, err
		}
		for i, item := range listOf(p.Value) {
			if item.Kind == datafile.Bool {
				values[i] = strings.ToLower(item.Text) // commands pass booleans in lower case
			}
		}
		parameters[p.Key] = values
	}
	return parameters, nil
}
