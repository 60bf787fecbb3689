package access

// This file warns about rules that allow more, or less, than they seem to.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
)

func allowsRoot(r *fleet.AccessRule) bool {
	return len(r.Accounts) == 0 || slices.Contains(r.Accounts, "root")
}

func ruleWarnings(role string, r *fleet.AccessRule) (warnings []fleet.Warning) {
	for _, operation := range []string{policy.SendCommand, policy.StartSession} {
		if slices.Contains(r.Operations, operation) && len(r.Labels) == 0 {
			warnings = append(warnings, fleet.Warning{
				Message: "role " + role + ": " + operation + " is allowed on every host, including the voters",
				Remedy:  "limit the rule to a label: root on a voter can read every secret",
			})
		}
	}
	return warnings
}

func joinKeys(set map[string]bool) string { return strings.Join(slices.Sorted(maps.Keys(set)), ", ") }

// pathParameters names, for each document that transfers files, the parameter with the path on the host.
var pathParameters = map[string]string{
	document.Copy:    "destination",
	document.Collect: "source",
}

// review warns about the risks of the document that the current rule allows.
func (p *pinning) review(u *uses) {
	if !slices.Contains(p.rule.Operations, policy.SendCommand) {
		return // the rule cannot run the document
	}

	const restrict = "restrict the values in the role, or with allowedValues or allowedPattern in the document"
	name := p.doc.Name

	// A parameter that runs as code is unrestricted only on purpose; see rolecode.go.
	asData := maps.Clone(u.scripts)
	maps.DeleteFunc(asData, func(parameter string, _ bool) bool { return u.commands[parameter] })
	if len(asData) > 0 && !allowsAnyScript(p.doc) {
		p.warn(restrict, "%s passes any value of %s to a script", name, joinKeys(asData))
	}
	if len(u.sources) > 0 {
		p.warn(restrict, "%s takes what it downloads or runs from any value of %s", name, joinKeys(u.sources))
	}
	if path := pathParameters[name]; path != "" && len(p.doc.Parameters[path]) == 0 {
		p.warn("restrict it with --parameter "+path+"=PATH", "%s can access any file as root", name)
	}

	if u.outside {
		p.warn("add sha256 or a commit ID to the source, or store the content as a document",
			"%s uses content from outside the fleet, which the role cannot pin", name)
	}
	if u.unnamed {
		p.warn("restrict the parameter that names it to a list of values",
			"%s uses a document whose name is not known in advance; only pinned ones are allowed", name)
	}

	p.reviewStoredParameters(u)
	if !allowsRoot(p.rule) {
		p.reviewUnprivileged(u)
	}
	p.reviewParameters()
}

// reviewStoredParameters warns if the rule cannot read the stored parameters that the document needs.
func (p *pinning) reviewStoredParameters(u *uses) {
	may := policy.OfRules([]fleet.AccessRule{*p.rule})
	reads := func(name string) bool {
		return may.Allows(policy.Request{Operation: policy.ReadParameters, Name: name})
	}

	denied := map[string]bool{}
	for name := range u.stored {
		other := definition.OtherSpelling(name)
		readable := reads(name) || (other != "" && reads(other))
		if !readable {
			denied[name] = true
		}
	}

	if len(denied) > 0 {
		p.warn("add their path to the rule, unless another rule of its holders covers it",
			"%s needs stored parameters outside the rule's paths: %s", p.doc.Name, joinKeys(denied))
	}
}

// reviewUnprivileged warns about steps that act as root, or need it, in a rule that does not allow root.
func (p *pinning) reviewUnprivileged(u *uses) {
	if u.canReboot {
		p.warn("", "a script can reboot the host by exiting with code 194, whatever its account")
	}
	if u.actions[document.ActionInventory] {
		p.warn("", "%s collects inventory as root, whatever the account", p.doc.Name)
	}

	for action := range u.actions {
		if actions.All[action].RootOnly {
			p.warn("allow it in a rule without accounts", "%s has steps that fail for any account but root", p.doc.Name)
			break
		}
	}
}

func (p *pinning) reviewParameters() {
	for _, name := range slices.Sorted(maps.Keys(p.declared)) {
		values, allowed := p.doc.Parameters[name]
		advice := "to allow it: fleet role put " + p.role + " --refresh --parameter " + name + "[=VALUE]"
		switch {
		case !allowed && p.declared[name].Default == nil:
			p.warn(advice, "%s cannot run, because its required parameter %s is not allowed", p.doc.Name, name)
		case !allowed && p.refresh && !definition.BuiltIn(p.doc.Name):
			p.warn(advice, "the parameter %s of %s is not allowed, and keeps its default", name, p.doc.Name)
		case slices.ContainsFunc(values, func(value string) bool { return strings.ContainsAny(value, "*,") }):
			p.warn("list each allowed value separately", "the values of %s are compared literally, including * and commas", name)
		}
	}
}
