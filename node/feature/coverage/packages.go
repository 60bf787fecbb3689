package coverage

import (
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/distributor"
	"fleet/node/spec/warning"
)

// checkPackages warns about the software packages that work names, and that are not stored.
func (s *Survey) checkPackages(w *Work) {
	w.defaults = map[string]string{}
	warn := func(one fleet.Warning) {
		if !slices.Contains(w.warnings, one) {
			w.warn(one)
		}
	}
	for _, part := range w.Parts {
		for _, p := range part.Packages {
			d := s.store.Definition(fleet.PackageType, p.Name)
			switch content, err := distributor.Find(d, s.store.DefinedContent, p.Name, p.Version); {
			case p.Uninstall && d == nil:
				warn(warning.PackageUnknown.With(w.Noun, w.Name, p.Name))
			case p.Uninstall:
			case err != nil:
				warn(warning.PackageMissing.With(w.Noun, w.Name, err))
			case p.Version == "" && w.Type.Name == fleet.AssociationType && s.store.Rollouts(w.Name).Active != nil:
				if stored, err := distributor.Parse(content); err == nil {
					w.defaults[p.Name] = stored.Spec.Version
				}
			}
		}
	}
}

// comparePackages reports the new default versions that hosts will install without a rollout.
func (c *comparison) comparePackages() {
	for _, name := range slices.Sorted(maps.Keys(c.old.defaults)) {
		if now := c.changed.defaults[name]; now != "" && now != c.old.defaults[name] {
			c.report(fleet.EffectWarns, "", "makes %s install %s %s at each host's next run, without a canary", name, now)
		}
	}
}
