package coverage

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
	"fleet/node/spec/warning"
)

// checkPackages warns about the software packages that work installs, and that are not stored.
func (s *Survey) checkPackages(w *Work) {
	w.defaults = map[string]string{}
	for _, part := range w.Parts {
		for _, p := range part.Packages {
			content, err := distributor.Find(s.store.Definition(fleet.PackageType, p.Name), s.store.DefinedContent, p.Name, p.Version)
			if err != nil {
				if one := warning.PackageMissing.With(w.Noun, w.Name, err); !slices.Contains(w.warnings, one) {
					w.warn(one)
				}
			} else if stored, err := distributor.Parse(content); err == nil && p.Version == "" {
				w.defaults[p.Name] = stored.Spec.Version
			}
		}
	}
}

// comparePackages reports the new default versions that hosts will install without a rollout.
func (c *comparison) comparePackages() {
	for _, name := range slices.Sorted(maps.Keys(c.old.defaults)) {
		if now := c.changed.defaults[name]; now != "" && now != c.old.defaults[name] && c.changed.Type.Name == fleet.AssociationType {
			c.report(fleet.EffectWarns, "", "makes %s install %s %s at each host's next run, without a canary", name, now)
		}
	}
}
