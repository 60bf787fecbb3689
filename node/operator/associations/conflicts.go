package associations

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
)

const maxConflicts = 10 // listed for one association

// Conflicts names the other associations that manage the same resources on the same hosts. A resource
// that a step manages, such as the file /etc/motd, is called a claim.
func (d *Draft) Conflicts() (warnings []fleet.Warning) {
	if len(d.steps.Claims) == 0 {
		return nil
	}

	d.linter.load()
	for _, name := range slices.Sorted(maps.Keys(d.linter.all)) {
		if len(warnings) == maxConflicts {
			break
		}
		other := d.linter.all[name] // nil if it is about to be removed
		if other == nil || other == d {
			continue
		}

		resources := d.conflictingResources(other)
		if len(resources) == 0 {
			continue
		}
		sharedHosts := windows.Matching(d.hosts(), association.Rollout(other.a))
		if len(sharedHosts) == 0 {
			continue
		}

		const remedy = "they can undo each other's changes: keep each resource in one association, or select different hosts"
		hostNames := fleet.FewOf(targets.Names(sharedHosts))
		warnings = append(warnings, d.warning("Document", remedy,
			"association %s also manages %s on %s", name, operator.Some(resources), hostNames))
	}
	return warnings
}

// conflictingResources returns the distinct resources of d's claims that conflict with a claim of other.
func (d *Draft) conflictingResources(other *Draft) (resources []string) {
	for _, claim := range d.steps.Claims {
		conflicts := slices.ContainsFunc(other.steps.Claims, claim.Conflicts)
		if conflicts && !slices.Contains(resources, claim.Resource) {
			resources = append(resources, claim.Resource)
		}
	}
	return resources
}

// load adds the newest version of each stored association to l.all, once. It skips those that do not
// parse. A failure to read them is kept in l.loadErr, which Conflicts ignores, because it only warns.
func (l *Linter) load() {
	if l.loaded {
		return
	}
	l.loaded = true

	found, err := l.api.Definitions(l.ctx, fleet.DescribeDefinitionsRequest{Type: fleet.AssociationType, Contents: true})
	if err != nil {
		l.loadErr = err
		return
	}
	for _, v := range found.Definitions {
		if _, replaced := l.all[v.Name]; replaced {
			continue // the caller has added a new version of it, or removed it
		}
		if a, err := association.Parse(v.Bytes()); err == nil {
			l.Add(v.Name, a, definitions.File{})
		}
	}
}
