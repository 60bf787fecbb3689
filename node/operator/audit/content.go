package audit

// The line of a changed role, provider or policy has its new content in JSON. This file puts that into words.

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/operator"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// describeRole describes the role that a line stores, as in "allows SendCommand on role=web". It never shortens
// it, because the last rule can be the one that gives root.
func describeRole(r *fleet.AuditRecord) (_ string, ok bool) {
	if r.Action != entry.DefineOperation+fleet.RoleType {
		return "", false
	}

	// describeContent shows what it can of a role that was cut short, or that has the fields of a newer release.
	var role fleet.AccessRole
	if err := wire.StrictJSON([]byte(r.Detail["Content"]), &role); err != nil || len(role.Rules) == 0 {
		return "", false
	}

	parts := []string{"allows " + strings.Join(operator.Map(role.Rules, describeRule), "; ")}
	if a := role.Approvers; a != nil {
		parts = append(parts, fmt.Sprintf("requires approval by %d of %s", a.Required, words(a.From, ", ")))
	}
	if role.MaxDuration != "" {
		parts = append(parts, "lasts at most "+word(role.MaxDuration))
	}
	if role.KillAtExpiry {
		parts = append(parts, "kills processes at expiry")
	}
	return strings.Join(parts, "; "), true
}

func describeRule(rule fleet.AccessRule) string {
	text := words(rule.Operations, ", ")
	if slices.Contains(rule.Operations, policy.All) {
		text = "everything"
	}

	text += optional(" on ", hostsOfRule(rule))
	text += optional(" as ", words(rule.Accounts, " or "))
	if len(rule.Groups) > 0 {
		text += " (in " + words(rule.Groups, ", ") + ")"
	}

	documents := operator.Map(rule.Documents, func(d fleet.DocumentRule) string { return d.Name })
	text += optional(" with document ", words(documents, " or "))
	text += optional(" for tunnels to ", words(rule.Tunnels, " or "))
	text += optional(" for parameters below ", words(rule.Paths, " or "))
	return text + optional(" for names that start with ", words(rule.Prefixes, " or "))
}

// hostsOfRule returns "" for a rule that does not concern hosts.
func hostsOfRule(rule fleet.AccessRule) string {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(rule.Labels)) {
		labels = append(labels, key+"="+rule.Labels[key])
	}

	concernsHosts := func(operation string) bool {
		name, _, _ := strings.Cut(operation, ":") // as in StartSession:deploy
		return policy.ScopeOf(name) == policy.OnHosts
	}
	switch {
	case len(labels) > 0 && rule.Voters:
		return words(labels, ",") + " (including voters)"
	case len(labels) > 0:
		return words(labels, ",")
	case slices.ContainsFunc(rule.Operations, concernsHosts):
		return "all hosts"
	}
	return ""
}

// describeContent lists the values of a JSON object, as in "Group=ops Roles=dba,web". It returns other
// text as it is. The trail cuts long content, so it reads as far as it can.
func describeContent(content string) string {
	if !strings.HasPrefix(content, "{") {
		return content
	}

	var text strings.Builder
	var key string
	var open []json.Delim // the objects and arrays around the next token
	expectsKey, listsKey := false, false

	decoder := json.NewDecoder(strings.NewReader(content))
	decoder.UseNumber()
	for {
		token, err := decoder.Token()
		if err != nil {
			text.WriteString(" " + entry.Truncated)
			break
		}

		delim, isDelim := token.(json.Delim)
		switch {
		case delim == '{' || delim == '[':
			open = append(open, delim)
		case isDelim:
			open = open[:len(open)-1]
		case expectsKey:
			key = fmt.Sprint(token)
			expectsKey, listsKey = false, false
			continue
		case listsKey:
			text.WriteString("," + fmt.Sprint(token))
		default:
			text.WriteString(" " + key + "=" + fmt.Sprint(token))
			listsKey = true
		}

		if len(open) == 0 {
			break
		}
		expectsKey = open[len(open)-1] == '{'
	}
	return strings.TrimSpace(text.String())
}
