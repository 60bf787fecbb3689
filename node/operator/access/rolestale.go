package access

// A role pins each document that it allows to the SHA-256 of its content. When the document is edited,
// the role becomes stale: its holders cannot run the new version. This file finds such roles.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
)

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

// ExplainRefresh names the versions of documents that a refreshed role still denies. The denial of
// such a version advises a refresh, so a refresh that changes nothing must say what else is needed.
func (p *Pinner) ExplainRefresh(name string, role *fleet.AccessRole) (warnings []fleet.Warning) {
	for _, r := range role.Rules {
		for _, d := range r.Documents {
			if definition.BuiltIn(d.Name) {
				warnings = append(warnings, explainBuiltIn(name, &d)...)
			} else {
				warnings = append(warnings, p.explainStored(name, &d)...)
			}
		}
	}
	return withoutRepeats(warnings)
}

// explainBuiltIn warns if a rule lacks later versions of a built-in document. A refresh pins those
// only together with their parameters.
func explainBuiltIn(role string, d *fleet.DocumentRule) []fleet.Warning {
	versions := document.BuiltinVersions(d.Name)
	if len(d.SHA256) >= len(versions) {
		return nil
	}
	newestPinned, pinnedErr := document.Parse(versions[len(d.SHA256)-1])
	newest, newestErr := document.Parse(versions[len(versions)-1])
	if pinnedErr != nil || newestErr != nil {
		return nil
	}

	added := slices.DeleteFunc(slices.Sorted(maps.Keys(newest.Parameters)), func(name string) bool {
		_, old := newestPinned.Parameters[name]
		return old
	})
	if len(added) == 0 {
		return nil
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("role %s still denies the versions of %s that add %s", role, d.Name, strings.Join(added, ", ")),
		Remedy:  "name those that it needs: fleet role put " + role + " --refresh --parameter " + strings.Join(added, " --parameter "),
	}}
}

// explainStored warns if a stored document has other versions than its default, which a refresh pins.
func (p *Pinner) explainStored(role string, d *fleet.DocumentRule) []fleet.Warning {
	pinned, pinnedErr := p.find(d.Name)
	latest, latestErr := p.find(d.Name + ":$LATEST")
	if pinnedErr != nil || latestErr != nil || latest.Version == 1 {
		return nil
	}
	return []fleet.Warning{{
		Message: fmt.Sprintf("role %s allows only version %d of %s, which is the default", role, pinned.Version, d.Name),
		Remedy:  fmt.Sprintf("to allow another instead: fleet document label %s:VERSION default && fleet role put %s --refresh", d.Name, role),
	}}
}
