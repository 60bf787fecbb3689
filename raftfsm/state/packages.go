package state

import (
	"fleet/node/fleet"
	"fleet/node/spec/distributor"
)

// FindPackage returns the version of a software package that has version in its manifest, or the
// default one if version is empty.
func (v View) FindPackage(name, version string) (*fleet.DefinitionVersion, error) {
	d := v.Definition(fleet.PackageType, name)
	return distributor.Find(d, v.PackageVersionsInUse(d), v.DefinedContent, name, version)
}

// PackageVersionsInUse returns the versions of a package that must not expire, because an active
// association or an open rollout installs them. d may be nil.
func (v View) PackageVersionsInUse(d *fleet.Definition) (numbers []uint32) {
	if d == nil || len(d.Versions) <= distributor.MaxVersions {
		return nil // no version can expire, so save the search
	}

	for _, a := range v.DefinitionsOfType(fleet.AssociationType) {
		rollouts := v.Rollouts(a.Name)
		numbers = append(numbers, versionsUsed(rollouts.Active, d)...)
		numbers = append(numbers, versionsUsed(rollouts.Open, d)...)
	}
	return numbers
}

// versionsUsed returns the versions of d that an execution, which may be nil, has recorded.
func versionsUsed(e *Execution, d *fleet.Definition) (numbers []uint32) {
	if e == nil {
		return nil
	}
	for _, use := range e.Uses {
		if use.Type == d.Type && use.Name == d.Name && use.Is(d.Version(use.Version)) {
			numbers = append(numbers, use.Version)
		}
	}
	return numbers
}
