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

// Conflicts names the other associations that manage the same resources on the same hosts.
func (d *Draft) Conflicts() (warnings []fleet.Warning) {
	if len(d.steps.Claims) == 0 {
		return nil
	}

	d.linter.load()
	for _, name := range slices.Sorted(maps.Keys(d.linter.all)) {
		other := d.linter.all[name]
		if other == nil || other == d || len(warnings) == maxConflicts {
			continue
		}

		var shared []string
		for _, c := range d.steps.Claims {
			if slices.ContainsFunc(other.steps.Claims, c.Conflicts) && !slices.Contains(shared, c.Resource) {
				shared = append(shared, c.Resource)
			}
		}
		if len(shared) == 0 {
			continue
		}

		if hosts := windows.Matching(d.hosts(), association.Rollout(other.a)); len(hosts) > 0 {
			const remedy = "they can undo each other's changes: keep each resource in one association, or select different hosts"
			warnings = append(warnings, d.warning("Document", remedy,
				"association %s also manages %s on %s", name, operator.Some(shared), fleet.FewOf(targets.Names(hosts))))
		}
	}
	return warnings
}

// load adds the newest version of each stored association that was not added or removed.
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
		_, replaced := l.all[v.Name]
		if a, err := association.Parse(v.Bytes()); err == nil && !replaced {
			l.Add(v.Name, a, definitions.File{})
		}
	}
}
