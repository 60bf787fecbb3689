package access

// This file pins the documents of a role to their content. A rule stores the SHA-256 of each
// document that it allows, and of those that the document runs or downloads. Editing a document
// therefore does not change what the role's holders can run.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/policy"
)

// Pinner pins and reviews the documents of roles. It reads each document once.
type Pinner struct {
	store commandbuild.Store
	found map[string]*fleet.DefinitionView
}

// NewPinner returns a Pinner that reads stored documents from store.
func NewPinner(store commandbuild.Store) *Pinner {
	return &Pinner{store, map[string]*fleet.DefinitionView{}}
}

func (p *Pinner) find(reference string) (v *fleet.DefinitionView, err error) {
	if v = p.found[reference]; v != nil {
		return v, nil
	}

	if definition.BuiltIn(reference) {
		v, err = commandbuild.BuiltInDocument(reference)
	} else {
		v, err = p.store.Find(folder.Document, reference)
	}
	if err == nil {
		p.found[reference] = v
	}
	return v, err
}

// embeddedText returns the text of a nested document as it is embedded in a command.
func (p *Pinner) embeddedText(reference string) ([]byte, error) {
	v, err := p.find(document.NameOf(reference))
	if err != nil {
		return nil, err
	}
	return savedtext.Decode(v.Bytes())
}

// versions returns the contents that a rule allows, or will allow once it is pinned. For a
// pinned stored document it finds only the version in use.
func (p *Pinner) versions(d *fleet.DocumentRule) ([][]byte, error) {
	contents := document.BuiltinVersions(d.Name)
	if contents == nil {
		v, err := p.find(d.Name)
		if err != nil {
			return nil, err
		}
		contents = [][]byte{v.Bytes()}
	}
	return slices.DeleteFunc(contents, func(content []byte) bool {
		return len(d.SHA256) > 0 && !slices.Contains(d.SHA256, fleet.Sum(content).String())
	}), nil
}

// PinOptions change how a role is pinned.
type PinOptions struct {
	// Refresh replaces existing pins with the current versions. It allows no new parameters.
	Refresh bool

	// Parameters apply to each document that declares them: NAME=VALUE restricts a
	// parameter to the given values, and NAME allows any value.
	Parameters []string
}

// Pin completes each document of a normalized role that has no SHA256: it gets the digest
// of the selected version, the digests of the documents that it uses and, if Parameters is
// nil, its parameters. The warnings name what the role may unexpectedly allow or deny.
func (p *Pinner) Pin(name string, role *fleet.AccessRole, o PinOptions) ([]fleet.Warning, error) {
	chosen, err := parseParameters(o.Parameters)
	if err != nil {
		return nil, err
	}

	var warnings []fleet.Warning
	declared := map[string]bool{}
	for i := range role.Rules {
		r := &role.Rules[i]
		r.Documents = slices.Clone(r.Documents) // copy, because rules that differ only in labels share this slice
		warnings = append(warnings, ruleWarnings(name, r)...)

		for j := range r.Documents {
			one := pinning{Pinner: p, role: name, rule: r, doc: &r.Documents[j], refresh: o.Refresh, chosen: chosen}
			if err := one.run(); err != nil {
				return nil, err
			}
			warnings = append(warnings, one.warnings...)
			for parameter := range one.declared {
				declared[parameter] = true
			}
		}
	}

	for _, parameter := range slices.Sorted(maps.Keys(chosen)) {
		if !declared[parameter] {
			return nil, operator.Usagef("no document of the role has the parameter %.64q", parameter).
				WithHint("%s", parametersHint(declared))
		}
	}
	return withoutRepeats(warnings), nil
}

// withoutRepeats keeps the first of equal warnings.
func withoutRepeats(warnings []fleet.Warning) []fleet.Warning {
	seen := map[fleet.Warning]bool{}
	return slices.DeleteFunc(warnings, func(w fleet.Warning) bool {
		repeated := seen[w]
		seen[w] = true
		return repeated
	})
}

func parametersHint[V any](parameters map[string]V) string {
	if len(parameters) == 0 {
		return "there are no parameters to limit"
	}
	return "available parameters: " + strings.Join(slices.Sorted(maps.Keys(parameters)), ", ")
}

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

		if restricted && !slices.Contains(values, value) {
			values = append(values, value)
		}
		chosen[name] = append([]string{}, values...)
	}
	return chosen, nil
}

// pinning holds the state for pinning one document of one rule.
type pinning struct {
	*Pinner
	role    string
	rule    *fleet.AccessRule
	doc     *fleet.DocumentRule // modified in place
	refresh bool
	chosen  map[string][]string // from parseParameters

	declared map[string]document.Parameter // the parameters of all allowed versions
	warnings []fleet.Warning
}

func (p *pinning) warn(remedy, format string, args ...any) {
	p.warnings = append(p.warnings, fleet.Warning{Message: "role " + p.role + ": " + fmt.Sprintf(format, args...), Remedy: remedy})
}

// run pins the document, unless it is already pinned, and reviews it.
func (p *pinning) run() error {
	p.doc.Parameters = maps.Clone(p.doc.Parameters) // other rules may share the map
	if p.refresh {
		p.doc.SHA256, p.doc.Includes = nil, nil
	}
	if len(p.doc.SHA256) > 0 {
		return p.keepPin()
	}
	return p.addPin()
}

// addPin records the digests of the document and its nested documents, and reviews it.
func (p *pinning) addPin() error {
	contents, err := p.versions(p.doc)
	if err != nil {
		return err
	}
	p.doc.Name, _ = fleet.CutSelector(p.doc.Name)
	versions, err := p.loadVersions(contents)
	if err != nil {
		return err
	}
	for _, content := range contents {
		p.doc.SHA256 = append(p.doc.SHA256, fleet.Sum(content).String())
	}

	const pinned = false
	if err := p.setParameters(pinned); err != nil {
		return err
	}
	dropUnusedVersions(p.doc)

	uses, err := p.inspect(versions, p.doc.Parameters)
	if err != nil {
		return fmt.Errorf("document %s: %w", p.doc.Name, err)
	}
	if len(uses.includes) > 0 {
		p.doc.Includes = uses.includes
	}
	p.review(uses)
	return nil
}

// keepPin sets the parameters of a document that is already pinned, and reviews it. The rule has all
// its digests, so content that cannot be read only causes a warning.
func (p *pinning) keepPin() error {
	contents, err := p.versions(p.doc)
	kind := fleet.KindOf(err)
	unreadable := kind == fleet.NotFound || kind == fleet.Denied
	if err != nil && !unreadable {
		return err
	}
	if len(contents) == 0 {
		if len(p.chosen) > 0 {
			return operator.Usagef("cannot change the parameters of %s: the role does not pin its current version", p.doc.Name).
				WithHint("add --refresh")
		}
		p.warn(refreshAdvice(p.role), "the pinned version of %s is not the current one, or cannot be read; it was not reviewed", p.doc.Name)
		return nil
	}

	p.doc.Name, _ = fleet.CutSelector(p.doc.Name)
	versions, err := p.loadVersions(contents)
	if err != nil {
		return err
	}
	const pinned = true
	if err := p.setParameters(pinned); err != nil {
		return err
	}

	uses, err := p.inspect(versions, p.doc.Parameters)
	if err != nil {
		p.warn("", "%s was not fully reviewed: %v", p.doc.Name, err)
	}
	p.review(uses)
	return nil
}

// loadVersions parses the versions of the document, and collects their parameters in p.declared.
func (p *pinning) loadVersions(contents [][]byte) (versions []*document.Document, _ error) {
	p.declared = map[string]document.Parameter{}
	for _, content := range contents {
		version, err := document.Parse(content)
		if err != nil {
			return nil, fmt.Errorf("document %s: %w", p.doc.Name, err)
		}
		versions = append(versions, version)
		maps.Copy(p.declared, version.Parameters)
	}
	return versions, nil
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

// setParameters decides which parameters and values the rule allows for the document. pinned is
// set if the rule keeps the digests that it came with.
func (p *pinning) setParameters(pinned bool) error {
	d := p.doc
	if d.Parameters == nil {
		d.Parameters = map[string][]string{}
		if !pinned && !p.refresh {
			p.allowDeclaredParameters()
		}
	}

	for name, values := range p.chosen {
		if _, ok := p.declared[name]; ok {
			d.Parameters[name] = values
		}
	}
	return p.reconcileParameters(pinned)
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
		if _, safe := patcher.Parameters[name]; safe || !likePatcher {
			d.Parameters[name] = []string{}
		}
	}
}

// reconcileParameters rejects parameters and values that the document does not accept. A refresh drops
// the unrestricted parameters that the document no longer has.
func (p *pinning) reconcileParameters(pinned bool) error {
	d := p.doc
	for _, name := range slices.Sorted(maps.Keys(d.Parameters)) {
		parameter, declared := p.declared[name]
		values := d.Parameters[name]
		switch {
		case declared:
			for _, value := range values {
				if allowed := parameter.AllowedValues; len(allowed) > 0 && !slices.Contains(allowed, value) {
					return operator.Usagef("parameter %s of %s cannot be %.80q: the document allows %s",
						name, d.Name, value, strings.Join(allowed, ", "))
				}
			}
		case pinned: // another pinned version may declare it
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

func refreshAdvice(role string) string {
	return "to allow the current version, review it and run: fleet role put " + role + " --refresh"
}

// StaleRoles warns about each role that uses one of the documents but does not allow its
// current version. It skips anything that the caller cannot read. files maps the roles that
// are managed in a folder to their files: refreshing such a role directly would be undone by
// the next apply.
func StaleRoles(ctx context.Context, api *client.Client, documents []string, files map[string]string) (warnings []fleet.Warning) {
	if len(documents) == 0 {
		return nil
	}

	ctx, omissions := operator.WithOmissions(ctx)
	roles, err := Roles(ctx, api)
	if err != nil {
		return nil
	}
	warnings = omissions.Warnings() // these roles may be stale too

	p := NewPinner(definitions.Store(ctx, api))
	for _, role := range roles {
		stale := p.staleDocuments(role, documents)
		if len(stale) == 0 {
			continue
		}

		remedy := refreshAdvice(role.Name)
		if file := files[role.Name]; file != "" {
			remedy = "to allow the current version, review it, update or remove SHA256 (and Includes, if any) in " +
				file + ", and apply again"
		}
		warnings = append(warnings, fleet.Warning{
			Message: fmt.Sprintf("role %s does not allow the current version of %s", role.Name, strings.Join(stale, ", ")),
			Remedy:  remedy,
		})
	}
	return warnings
}

// staleDocuments returns the named documents that a role uses, but whose current version none of its
// rules allows. The result is sorted.
func (p *Pinner) staleDocuments(role *Role, names []string) (stale []string) {
	current := map[string]bool{}
	for _, r := range role.Rules {
		for _, d := range r.Documents {
			p.markCurrent(&d, names, current)
		}
	}

	for name, allowed := range current {
		if !allowed {
			stale = append(stale, name)
		}
	}
	slices.Sort(stale)
	return stale
}

// markCurrent adds to current each of the named documents that d pins, directly or as a nested one.
// The value is whether the pin is the current version. One such rule is enough, so a value that is
// already true stays true. Documents that cannot be read are left out.
func (p *Pinner) markCurrent(d *fleet.DocumentRule, names []string, current map[string]bool) {
	if slices.Contains(names, d.Name) {
		if v, err := p.find(d.Name); err == nil {
			current[d.Name] = current[d.Name] || slices.Contains(d.SHA256, v.SHA256)
		}
	}

	for reference, digest := range d.Includes {
		name, _ := fleet.CutSelector(document.NameOf(reference))
		if !slices.Contains(names, name) {
			continue
		}
		if content, err := p.embeddedText(reference); err == nil {
			key := name + " (used by " + d.Name + ")"
			current[key] = current[key] || fleet.Sum(content).String() == digest
		}
	}
}
