package access

// A role is a list of rules, each of which permits some operations. This file corrects the spelling
// of a role that a user has written, such as "ssm:sendcommand" for "SendCommand", and validates it.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
)

// scriptDocuments lists the documents that run a script entirely as the command's account. The
// first, which "fleet run" uses, is the default for a rule with accounts, because the others
// can reboot the host.
var scriptDocuments = []string{"Fleet-RunShellScript", "AWS-RunShellScript", "AWS-RunPowerShellScript"}

// NormalizeRole converts a role to canonical form and validates everything except its pins. A
// SendCommand rule with Accounts and no Documents is restricted to the document that "fleet
// run" uses, and also gets StartSession.
func NormalizeRole(name string, role *fleet.AccessRole) error {
	if a := role.Approvers; a != nil {
		a.From = canonicalList(a.From, canonicalApprover)
	}
	duration := strings.ToLower(strings.ReplaceAll(role.MaxDuration, " ", ""))
	if d, err := operator.ParseDuration(duration); err == nil && d > 0 {
		role.MaxDuration = policy.FormatDuration(d)
	}

	// A stored role pins each document to a digest, and policy.Parse requires that. The digests are
	// looked up later, so validate a copy with placeholders.
	trial := fleet.AccessRole{Description: role.Description, Approvers: role.Approvers, RoleTerms: role.RoleTerms}
	for i := range role.Rules {
		r := &role.Rules[i]
		if err := normalizeRule(r); err != nil {
			return operator.Usagef("rule %d: %v", i+1, err)
		}

		pinned := *r
		pinned.Documents = operator.Map(r.Documents, withPlaceholderPin)
		trial.Rules = append(trial.Rules, pinned)
	}

	if _, err := policy.Parse(name, policy.Encode(&trial)); err != nil {
		return operator.Usagef("%v", err)
	}
	return nil
}

func withPlaceholderPin(d fleet.DocumentRule) fleet.DocumentRule {
	if len(d.SHA256) == 0 {
		d.Name, _ = fleet.CutSelector(d.Name)
		d.SHA256 = []string{fleet.Sum(nil).String()}
	}
	return d
}

func normalizeRule(r *fleet.AccessRule) error {
	r.Operations = canonicalList(r.Operations, canonicalOperation)
	for _, word := range r.Operations {
		if _, err := ParsePermissions([]string{word}); err != nil {
			advice := "expected StartSession:ACCOUNT or one of " + strings.Join(Grantable(), ", ")
			if near := nodeset.Nearest(Grantable(), word); near != "" {
				advice = "did you mean " + near + "?"
			}
			return fmt.Errorf("invalid value %.140q in Operations: %s", word, advice)
		}
	}

	r.Accounts = canonicalList(r.Accounts, strings.TrimSpace)
	r.Paths = canonicalList(r.Paths, canonicalPath)
	r.Prefixes = canonicalList(r.Prefixes, canonicalPrefix)
	r.Tunnels = canonicalList(r.Tunnels, policy.CanonicalTunnel)
	r.Groups = canonicalList(r.Groups, strings.TrimSpace)

	if slices.Contains(r.Accounts, fleet.Personal) && slices.Contains(r.Operations, policy.SendCommand) {
		return operator.Usagef("the account %s is only for sessions: use StartSession instead of SendCommand", fleet.Personal)
	}

	// Other documents can act outside the permitted accounts; see scriptDocuments.
	limitsOnlyAccounts := len(r.Accounts) > 0 && len(r.Documents) == 0
	if limitsOnlyAccounts && slices.Contains(r.Operations, policy.SendCommand) {
		r.Documents = documentRules(scriptDocuments[:1])
		// SendCommand no longer implies StartSession once Documents is set, so grant it explicitly.
		if !namesStartSession(r) {
			r.Operations = append(r.Operations, policy.StartSession)
		}
	}

	for i := range r.Documents {
		d := &r.Documents[i]
		d.Name = canonicalDocument(d.Name)
		d.SHA256 = operator.Map(d.SHA256, strings.ToLower)
	}
	return nil
}

// SetGroups replaces the groups of the rules that give personal accounts, unless groups is empty.
func SetGroups(role *fleet.AccessRole, groups []string) error {
	if len(groups) == 0 {
		return nil
	}

	found := false
	for i := range role.Rules {
		if r := &role.Rules[i]; namesStartSession(r) && slices.Contains(r.Accounts, fleet.Personal) {
			r.Groups = groups
			found = true
		}
	}
	if !found {
		return operator.Usagef("Groups requires StartSession with Accounts %s", fleet.Personal)
	}
	return nil
}

// namesStartSession reports whether a rule lists StartSession, with or without an account.
func namesStartSession(r *fleet.AccessRule) bool {
	return slices.ContainsFunc(r.Operations, func(word string) bool { return strings.HasPrefix(word, policy.StartSession) })
}

// canonicalList splits comma lists, and returns the canonical items without duplicates.
func canonicalList(lists []string, canonical func(string) string) (all []string) {
	seen := map[string]bool{}
	for _, list := range lists {
		list = strings.TrimSuffix(strings.TrimSpace(list), ",")
		for word := range strings.SplitSeq(list, ",") {
			word = canonical(strings.TrimSpace(word))
			if !seen[word] {
				seen[word] = true
				all = append(all, word)
			}
		}
	}
	return all
}

// canonicalApprover accepts "Role: NAME" for role:NAME.
func canonicalApprover(word string) string {
	kind, name, hasKind := strings.Cut(word, ":")
	prefix := strings.TrimSpace(kind) + ":"
	if hasKind && strings.EqualFold(prefix, fleet.RolePrefix) {
		return fleet.RolePrefix + strings.TrimSpace(name)
	}
	return word
}

func canonicalOperation(word string) string {
	const prefix = "ssm:" // as in an IAM policy
	if len(word) > len(prefix) && strings.EqualFold(word[:len(prefix)], prefix) {
		word = word[len(prefix):]
	}
	if known, err := ParsePermissions([]string{word}); err == nil {
		return known[0]
	}
	return word
}

// canonicalPath reads /web/ and /web/* as /web. Other wildcards stay, and are rejected later.
func canonicalPath(path string) string {
	if !strings.HasPrefix(path, "/") {
		return path
	}
	if bare := strings.TrimRight(path, "*"); strings.HasSuffix(bare, "/") {
		path = bare
	}
	return cmp.Or(strings.TrimRight(path, "/"), "/")
}

// canonicalPrefix reads web-* as web-. A lone * stays.
func canonicalPrefix(prefix string) string { return cmp.Or(strings.TrimRight(prefix, "*"), prefix) }

// canonicalDocument corrects the case of a built-in document's name, and keeps any version:
// aws-runshellscript:1 becomes AWS-RunShellScript:1.
func canonicalDocument(reference string) string {
	reference = document.NameOf(strings.TrimSpace(reference))
	name, _, _ := strings.Cut(reference, ":")
	for _, builtIn := range document.BuiltinNames() {
		if strings.EqualFold(name, builtIn) {
			return builtIn + reference[len(name):]
		}
	}
	return reference
}

func documentRules(names []string) []fleet.DocumentRule {
	return operator.Map(names, func(name string) fleet.DocumentRule { return fleet.DocumentRule{Name: name} })
}
