package access

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
)

// mainRules splits off the rule that AllowReading has added, if any.
func mainRules(role *fleet.AccessRole) (main, reading []fleet.AccessRule) {
	for i, r := range role.Rules {
		if i > 0 && onlyReadsPaths(r) {
			reading = append(reading, r)
		} else {
			main = append(main, r)
		}
	}
	return main, reading
}

func onlyReadsPaths(r fleet.AccessRule) bool {
	return slices.Equal(r.Operations, []string{policy.Read}) && len(r.Paths) > 0 && !ActsOnHosts(&r)
}

func errNeedsFile(why string) error {
	return operator.Usagef("%s", why).WithHint("edit the output of fleet role show NAME -o yaml, and put it with --file")
}

// SetOperations replaces what a role allows, and keeps its limits. Its rules must differ only in those.
func SetOperations(role *fleet.AccessRole, operations []string) error {
	main, reading := mainRules(role)
	if len(main) == 0 {
		main = []fleet.AccessRule{{}}
	}

	stored := main[0].Operations
	for i := range main {
		if !slices.Equal(main[i].Operations, stored) {
			return errNeedsFile("the role has several rules with different operations")
		}
		main[i].Operations = slices.Clone(operations)
	}
	role.Rules = slices.Concat(main, reading)
	return nil
}

// Replace is like Apply, but each limit that l has replaces the role's own instead of narrowing it. A label
// replaces only that of the same key. A document that stays keeps its pin, and the limits of its parameters
// other than those in parameters, which are as in PinOptions.
func (l Limits) Replace(role *fleet.AccessRole, parameters []string) error {
	main, reading := mainRules(role)
	stored := map[string]fleet.DocumentRule{}

	role.Rules = nil
	for _, r := range main {
		for _, d := range r.Documents {
			if other, ok := stored[d.Name]; ok && len(l.Documents) > 0 && !reflect.DeepEqual(other, d) {
				return errNeedsFile("the rules of the role have different limits for " + d.Name)
			}
			stored[d.Name] = d
		}
		r = l.clearedIn(r)
		if !slices.ContainsFunc(role.Rules, func(other fleet.AccessRule) bool { return reflect.DeepEqual(other, r) }) {
			role.Rules = append(role.Rules, r) // those for the alternatives of a label are now equal
		}
	}
	if err := l.Apply(role); err != nil {
		return err
	}

	for i := range role.Rules {
		r := &role.Rules[i]
		r.Documents = operator.Map(r.Documents, func(d fleet.DocumentRule) fleet.DocumentRule {
			if kept, ok := stored[d.Name]; ok && len(l.Documents) > 0 {
				d = kept
			}
			d.Parameters = maps.Clone(d.Parameters)
			for name := range d.Parameters {
				if hasKey(parameters, name) {
					d.Parameters[name] = []string{}
				}
			}
			return d
		})
	}
	role.Rules = append(role.Rules, reading...)
	return nil
}

// clearedIn returns a rule without the limits that l replaces.
func (l Limits) clearedIn(r fleet.AccessRule) fleet.AccessRule {
	r.Labels = maps.Clone(r.Labels)
	maps.DeleteFunc(r.Labels, func(key, _ string) bool { return hasKey(l.Labels, key) })
	if len(l.Documents) > 0 {
		r.Documents = nil
	}

	lists := map[*[]string][]string{&r.Accounts: l.Accounts, &r.Paths: l.Paths, &r.Prefixes: l.Prefixes, &r.Tunnels: l.Tunnels}
	for list, given := range lists {
		if len(given) > 0 {
			*list = nil
		}
	}
	return r
}

// hasKey reports whether one of some words is KEY or KEY=VALUE.
func hasKey(words []string, key string) bool {
	return slices.ContainsFunc(words, func(word string) bool {
		name, _, _ := strings.Cut(word, "=")
		return strings.TrimSpace(name) == key
	})
}
