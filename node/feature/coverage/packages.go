package coverage

import (
	"maps"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/distributor"
	"fleet/node/spec/warning"
)

// checkPackages warns about the software packages that work names, if they are not stored.
// It also fills in w.defaults for comparePackages.
func (s *Survey) checkPackages(w *Work) {
	w.defaults = map[string]string{}
	warnOnce := func(one fleet.Warning) { // several parts can name the same package
		if !slices.Contains(w.warnings, one) {
			w.warn(one)
		}
	}

	for _, part := range w.Parts {
		for _, p := range part.Packages {
			d := s.store.Definition(fleet.PackageType, p.Name)
			if p.Uninstall { // the version need not be stored
				if d == nil {
					warnOnce(warning.PackageUnknown.With(w.Noun, w.Name, p.Name))
				}
				continue
			}

			version, err := s.store.FindPackage(p.Name, p.Version)
			if err != nil {
				warnOnce(warning.PackageMissing.With(w.Noun, w.Name, err))
				continue
			}

			// An active association that names no version follows the default one. A new default
			// therefore changes hosts, although the association is the same.
			followsDefault := p.Version == "" && w.Type.Name == fleet.AssociationType
			if followsDefault && s.store.Rollouts(w.Name).Active != nil {
				if stored, err := distributor.Parse(s.store.DefinedContent(version.Content)); err == nil {
					w.defaults[p.Name] = stored.Spec.Version
				}
			}
		}
	}
}

// comparePackages reports the new default versions that hosts will install.
func (c *comparison) comparePackages() {
	for _, name := range slices.Sorted(maps.Keys(c.old.defaults)) {
		now := c.changed.defaults[name]
		if now == "" || now == c.old.defaults[name] {
			continue
		}

		active := c.after.store.Rollouts(c.old.Name).Active
		if engine.RolledOutDefault(c.after.store.View, active, name) != nil {
			c.report(fleet.EffectWarns, "", "makes %s roll out %s %s", name, now)
		} else {
			c.report(fleet.EffectWarns, "", "makes %s install %s %s at each host's next run, without a canary", name, now)
		}
	}
}
