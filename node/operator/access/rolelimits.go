package access

// This file restricts a role with the flags of the command line, as when the user copies it for only
// some hosts. A role is a list of rules. Each rule permits some operations, and has lists that limit
// them to certain hosts, documents, accounts and so on. For example, a rule for the path /app can be
// narrowed to /app/prod, but not to /db.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

// Limits are restrictions to add to a role's rules. Each list may contain comma-separated items.
type Limits struct {
	Labels    []string // KEY=VALUE or KEY=A,B
	Voters    bool
	Documents []string // NAME or NAME:VERSION
	Accounts  []string
	Paths     []string
	Prefixes  []string
	Tunnels   []string
}

// Apply adds the limits to a role. Each limit goes to the rules with an operation that
// it applies to. A limit that a rule already has can only become narrower.
func (l Limits) Apply(role *fleet.AccessRole) error {
	var all []fleet.AccessRule
	unused := l // the limits that have fit no rule so far
	for _, r := range role.Rules {
		r.Operations = canonicalList(r.Operations, canonicalOperation)
		own := l.takeForRule(&r, &unused)
		rules, err := own.narrow(r)
		if err != nil {
			return operator.Usagef("%v", err)
		}
		all = append(all, rules...)
	}

	// A limit that fits no rule is a mistake. Put it on the first rule, where it is reported.
	// Without such limits, the rule stays as it is.
	if len(all) > 0 {
		replacements, err := unused.forceOnto(all[0])
		if err != nil {
			return err
		}
		all = append(replacements, all[1:]...)
	}

	role.Rules = all
	return nil
}

// AllowReading lets a role read the parameters at or below paths, in addition to all that it allows.
// They get a rule of their own, because the other operations of a rule would apply to them too.
func AllowReading(role *fleet.AccessRole, paths []string) {
	if len(paths) == 0 {
		return
	}

	i := slices.IndexFunc(role.Rules, onlyReadsPaths)
	if i < 0 {
		i = len(role.Rules)
		role.Rules = append(role.Rules, fleet.AccessRule{Operations: []string{policy.Read}})
	}
	role.Rules[i].Paths = canonicalList(slices.Concat(role.Rules[i].Paths, paths), canonicalPath)
}

// forceOnto adds limits that fit none of a role's rules to r anyway. NormalizeRole then rejects
// them with its usual message, so they are not silently ignored.
func (l Limits) forceOnto(r fleet.AccessRule) ([]fleet.AccessRule, error) {
	rules, err := l.narrow(r)
	if err != nil {
		return nil, operator.Usagef("%v", err)
	}

	// A limit can also add access. Read with only Paths covers no hosts, but with Labels it does.
	if ActsOnHosts(&rules[0]) && !ActsOnHosts(&r) {
		return nil, operator.Usagef("the copied role covers no hosts: a limit on hosts or commands would widen it")
	}
	return rules, nil
}

// takeForRule returns the limits that apply to a rule's operations, and clears them in unused. They
// stay in l, because one limit can apply to several rules.
func (l Limits) takeForRule(r *fleet.AccessRule, unused *Limits) (own Limits) {
	has := func(operations ...string) bool {
		return slices.ContainsFunc(r.Operations, func(word string) bool { return slices.Contains(operations, word) })
	}
	coversCommands := ActsOnHosts(r) && has(policy.SendCommand, policy.CancelCommand, policy.Read)

	if ActsOnHosts(r) {
		own.Labels = l.Labels
		own.Voters = l.Voters
		unused.Labels = nil
		unused.Voters = false
	}
	if has(policy.DefineGrant) { // a grant selects the hosts that may read parameters by their labels
		own.Labels = l.Labels
		unused.Labels = nil
	}
	if coversCommands {
		own.Documents = l.Documents
		unused.Documents = nil
	}
	if coversCommands || has(policy.StartSession, policy.ReplaySession) {
		own.Accounts = l.Accounts
		unused.Accounts = nil
	}
	// Paths limit stored parameters, which a command can also refer to.
	if has(policy.SendCommand, policy.Read) || hasScope(r, policy.OnPaths) || len(r.Paths) > 0 {
		own.Paths = l.Paths
		unused.Paths = nil
	}
	if namesStartSession(r) || has(policy.SendCommand) {
		own.Tunnels = l.Tunnels // a rule that also has other operations is rejected
		unused.Tunnels = nil
	}
	if hasScope(r, policy.OnNames) {
		own.Prefixes = l.Prefixes
		unused.Prefixes = nil
	}
	return own
}

// narrow adds all limits to r. It fails if a limit lists something that r does not allow. A label
// with several values, such as env=dev,test, results in one rule for each.
func (l Limits) narrow(r fleet.AccessRule) ([]fleet.AccessRule, error) {
	var err error
	r.Documents, err = narrowDocuments(r.Documents, canonicalList(l.Documents, canonicalDocument))
	if err != nil {
		return nil, err
	}
	r.Tunnels, err = narrowList("Tunnels", r.Tunnels, canonicalList(l.Tunnels, policy.CanonicalTunnel), coversOnlyItself)
	if err != nil {
		return nil, err
	}
	r.Prefixes, err = narrowList("Prefixes", r.Prefixes, canonicalList(l.Prefixes, canonicalPrefix), coversPrefix)
	if err != nil {
		return nil, err
	}
	r.Paths, err = narrowList("Paths", r.Paths, canonicalList(l.Paths, canonicalPath), coversPath)
	if err != nil {
		return nil, err
	}
	r.Accounts, err = narrowList("Accounts", r.Accounts, canonicalList(l.Accounts, strings.TrimSpace), coversOnlyItself)
	if err != nil {
		return nil, err
	}

	r.Voters = r.Voters || l.Voters
	return folder.WithLabels(r, l.Labels)
}

// narrowDocuments is narrowList for documents. Those that the rule already lists keep their pinned
// digests and their parameters.
func narrowDocuments(have []fleet.DocumentRule, want []string) ([]fleet.DocumentRule, error) {
	haveNames := operator.Map(have, func(d fleet.DocumentRule) string { return d.Name })
	names, err := narrowList("Documents", haveNames, want, coversOnlyItself)
	if err != nil {
		return nil, err
	}
	if len(have) == 0 {
		return documentRules(names), nil
	}

	var kept []fleet.DocumentRule
	for _, d := range have {
		if slices.Contains(names, d.Name) {
			kept = append(kept, d)
		}
	}
	return kept, nil
}

// narrowList returns the new value of a rule's list, whose current value is have. If both lists
// have items, each wanted item must be covered by a current one.
func narrowList(field string, have, want []string, covers func(have, want string) bool) ([]string, error) {
	if len(want) == 0 {
		return have, nil
	}
	if len(have) == 0 {
		return want, nil
	}

	for _, item := range want {
		covered := slices.ContainsFunc(have, func(limit string) bool { return covers(limit, item) })
		if !covered {
			return nil, fmt.Errorf("%s %.140q is outside the copied role, which allows only %s", field, item, strings.Join(have, ", "))
		}
	}
	return want, nil
}

func coversOnlyItself(have, want string) bool { return have == want }
func coversPrefix(have, want string) bool     { return strings.HasPrefix(want, have) }
func coversPath(have, want string) bool       { return have == "/" || fleet.Covers(have, want) }
