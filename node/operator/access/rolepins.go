package access

// This file pins the documents of a role to their content. A rule stores the SHA-256 of each
// document that it allows, and of those that the document runs or downloads. Editing a document
// therefore does not change what the role's holders can run.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/storedtext"
	"fleet/node/operator"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

// Pinner pins and reviews the documents of roles. It reads each document once.
type Pinner struct {
	store commandbuild.Store
	found map[string]*fleet.DefinitionView // a cache, by NAME or NAME:VERSION
}

// NewPinner returns a Pinner that reads stored documents from store.
func NewPinner(store commandbuild.Store) *Pinner {
	return &Pinner{store, map[string]*fleet.DefinitionView{}}
}

// find returns a built-in or stored document.
func (p *Pinner) find(reference string) (v *fleet.DefinitionView, err error) {
	if cached := p.found[reference]; cached != nil {
		return cached, nil
	}

	if definition.BuiltIn(reference) {
		v, err = commandbuild.BuiltInDocument(reference)
	} else {
		v, err = p.store.Find(folder.Document, reference)
	}
	if err != nil {
		return v, err
	}
	p.found[reference] = v
	return v, nil
}

// embeddedText returns the text of a nested document as it is embedded in a command.
func (p *Pinner) embeddedText(reference string) ([]byte, error) {
	v, err := p.find(document.NameOf(reference))
	if err != nil {
		return nil, err
	}
	return storedtext.Decode(v.Bytes())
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

	if len(d.SHA256) == 0 { // not pinned yet
		return contents, nil
	}
	isUnpinned := func(content []byte) bool { return !slices.Contains(d.SHA256, fleet.Sum(content).String()) }
	return slices.DeleteFunc(contents, isUnpinned), nil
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

// pinning holds the state for pinning one document of one rule.
type pinning struct {
	*Pinner
	role    string
	rule    *fleet.AccessRule
	doc     *fleet.DocumentRule // modified in place
	refresh bool                // see PinOptions
	chosen  map[string][]string // PinOptions.Parameters, as the allowed values by name

	previous fleet.DocumentRule            // doc before a refresh
	declared map[string]document.Parameter // the parameters of all allowed versions
	warnings []fleet.Warning
}

func (p *pinning) warn(remedy, format string, args ...any) {
	p.warnings = append(p.warnings, fleet.Warning{Message: "role " + p.role + ": " + fmt.Sprintf(format, args...), Remedy: remedy})
}

// run pins the document, unless it is already pinned. It then reviews the document, which means
// that it warns of anything that the role's author may not expect it to allow or deny.
func (p *pinning) run() error {
	p.doc.Parameters = maps.Clone(p.doc.Parameters) // other rules may share the map
	if p.refresh {
		p.previous = *p.doc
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
	p.doc.Name, _ = fleet.CutSelector(p.doc.Name) // the digest replaces the version in NAME:VERSION
	versions, err := p.loadVersions(contents)
	if err != nil {
		return err
	}
	for _, content := range contents {
		p.doc.SHA256 = append(p.doc.SHA256, fleet.Sum(content).String())
	}

	byDefault := p.doc.Parameters == nil // the role does not list its parameters
	if err := p.setParameters(newPin); err != nil {
		return err
	}
	if byDefault {
		if err := p.narrowDefaults(versions); err != nil {
			return err
		}
	}
	dropUnusedVersions(p.doc)

	uses, err := p.inspect(versions, p.doc.Parameters)
	if err != nil {
		return fmt.Errorf("document %s: %w", p.doc.Name, err)
	}
	if len(uses.includes) > 0 {
		p.doc.Includes = uses.includes
	}
	if err := p.checkRefreshedCode(uses); err != nil {
		return err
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
	if err := p.setParameters(existingPin); err != nil {
		return err
	}

	uses, err := p.inspect(versions, p.doc.Parameters)
	if err != nil {
		p.warn("", "%s was not fully reviewed: %v", p.doc.Name, err)
	}
	p.review(uses) // after an error, this covers the steps that were inspected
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
