package folder

// This file reads and writes role files. A *value is a node of the parsed YAML or JSON. A fieldTable
// lists the keys that a map can have, and parseInto(&field, parse) stores the value of one key. The
// parsers have names such as stringOf, and receive the key only to name it in errors.

import (
	"encoding/json"
	"errors"
	"fmt"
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
