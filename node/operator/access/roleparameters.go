package access

// When a role's rule pins a document to its digest (see rolepins.go), it also lists the parameters that
// the role's holders may pass, each with its allowed values. An empty list allows any value.
//
// This file builds that list, p.doc.Parameters, from the parameters that the document has (p.declared)
// and those that the user has named (p.chosen).

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/policy"
)

// parseParameters reads PinOptions.Parameters. An empty list, which is never nil, allows any value.
func parseParameters(list []string) (map[string][]string, error) {
	chosen := map[string][]string{}
	for _, word := range list {
		name, value, restricted := strings.Cut(word, "=")
		values, repeated := chosen[name]
		wasRestricted := len(values) > 0
		if repeated && restricted != wasRestricted {
			return nil, operator.Usagef("parameter %.64q is specified both with and without a value", name)
		}
		if err := operator.CheckText(value); err != nil {
			return nil, operator.Usagef("parameter %.64q: %s", name, err)
		}

		switch {
		case !restricted:
			chosen[name] = []string{}
		case !slices.Contains(values, value):
			chosen[name] = append(values, value)
		}
	}
	return chosen, nil
}

// A pinOrigin is where the digests of a rule's document come from.
type pinOrigin int

const (
	newPin      pinOrigin = iota // they were just computed
	existingPin                  // the rule already had them
)

// setParameters decides which parameters and values the rule allows for the document.
func (p *pinning) setParameters(origin pinOrigin) error {
	d := p.doc
	if d.Parameters == nil {
		d.Parameters = map[string][]string{}
		if origin == newPin && !p.refresh { // a refresh must not allow more parameters
			p.allowDeclaredParameters()
		}
	}

	for name, values := range p.chosen {
		if _, ok := p.declared[name]; ok {
			d.Parameters[name] = values
		}
	}
	return p.reconcileParameters(origin)
}

// allowDeclaredParameters allows any value for the document's parameters, except those that a role
// must name. For the patch documents without hooks, it allows only those of the built-in patcher role.
func (p *pinning) allowDeclaredParameters() {
	d := p.doc
	patcher := patcherDocument()
	likePatcher := d.Name == patcher.Name || d.Name == document.PatchAssociation
	for name := range p.declared {
		if slices.Contains(byNameOnly[d.Name], name) {
			continue
		}
		if _, patcherAllows := patcher.Parameters[name]; likePatcher && !patcherAllows {
			continue
		}
		d.Parameters[name] = []string{} // any value
	}
}

// reconcileParameters rejects parameters and values that the document does not accept. A refresh drops
// the unrestricted parameters that the document no longer has.
func (p *pinning) reconcileParameters(origin pinOrigin) error {
	d := p.doc
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		parameter, declared := p.declared[name]
		values := d.Parameters[name]
		switch {
		case declared:
			if err := p.checkValues(name, values, parameter.AllowedValues); err != nil {
				return err
			}
		case origin == existingPin:
			// Only the current version of a stored document was read. Another pinned one may declare it.
		case p.refresh && len(values) == 0:
			delete(d.Parameters, name)
		case p.refresh:
			return fleet.Errorf(fleet.Conflict, "%s no longer has the parameter %s, which the role restricts", d.Name, name).
				WithHint("review the document, and put the role again without --refresh")
		default:
			return operator.Usagef("document %s has no parameter %.64q", d.Name, name).WithHint("%s", parametersHint(p.declared))
		}
	}
	return nil
}

// checkValues fails if the document limits a parameter to allowed, and one of values is not listed.
func (p *pinning) checkValues(name string, values, allowed []string) error {
	for _, value := range values {
		if len(allowed) > 0 && !slices.Contains(allowed, value) {
			return operator.Usagef("parameter %s of %s cannot be %.80q: the document allows %s",
				name, p.doc.Name, value, strings.Join(allowed, ", "))
		}
	}
	return nil
}

// byNameOnly lists the parameters that later versions of built-in documents have added. A role
// allows them only by name, so that its file means the same in every release.
var byNameOnly = map[string][]string{document.Copy: {"delete", "exclude", "dryRun"}, "Fleet-Package": {"Snapshot"}}

// patcherDocument returns the built-in patcher role's rule for the patch document.
func patcherDocument() fleet.DocumentRule { return policy.BuiltIn("patcher").Rules[0].Documents[0] }

// dropUnusedVersions unpins the later versions of a built-in document if the rule does not need them.
//
// A new rule starts with all versions, oldest first. But an operator can delegate only what their
// own roles allow, and a role from an earlier release lacks the versions that were added since. Its
// holder could not delegate the new role, even if both were written the same way.
func dropUnusedVersions(d *fleet.DocumentRule) {
	// This is the oldest version that has all the parameters that the rule allows.
	content, version, _ := document.BuiltinFor(d.Name, d.Parameters)
	if byNameOnly[d.Name] != nil && version == "1" {
		d.SHA256 = d.SHA256[:1]
	}

	// The patcher role pins the first few versions of the patch document. No other document matches.
	patcher := patcherDocument()
	patcherSuffices := slices.Contains(patcher.SHA256, fleet.Sum(content).String())
	if patcherSuffices && len(d.SHA256) > len(patcher.SHA256) {
		d.SHA256 = d.SHA256[:len(patcher.SHA256)]
	}
}

func parametersHint[V any](parameters map[string]V) string {
	if len(parameters) == 0 {
		return "there are no parameters to limit"
	}
	return "available parameters: " + strings.Join(slices.Sorted(maps.Keys(parameters)), ", ")
}
