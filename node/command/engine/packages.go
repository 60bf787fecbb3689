package engine

// A command does not carry the software packages that it installs: the host asks the voters for
// them when the step runs. A rollout still records their versions, like those of its documents and
// parameters, which has three effects:
//   - A new default version starts a rollout, with canaries.
//   - Until that passes, scheduled runs get the version that was rolled out last.
//   - A recorded version does not expire (state.View.PackageVersionsInUse).

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// usePackages adds the packages that a rollout installs to r.uses. A fixed version has its number as
// the selector, and the default version has none.
func (r *associationRun) usePackages(b *bound) {
	recurs := association.ScheduleOf(r.association).Recurs()
	for _, p := range b.packages() {
		if p.Uninstall {
			continue
		}
		if p.Version == "" && !recurs {
			continue // storing a package must not repeat a job that runs once, or only at boot
		}
		version, err := r.FindPackage(p.Name, p.Version)
		if err != nil {
			continue // the hosts that run the step report this
		}

		use := fleet.ExecutionUse{Type: fleet.PackageType, Name: p.Name, Version: version.N, Stamp: version.Stamp}
		if p.Version != "" {
			use.Selector = fmt.Sprint(version.N)
		}
		r.uses = append(r.uses, use)
	}
}

// hasNewDefault reports whether a use follows the default version of a package, and that is now
// another one. Removing a package starts no rollout, which could only fail.
func hasNewDefault(v state.View, use fleet.ExecutionUse) bool {
	if use.Selector != "" {
		return false
	}
	current, err := v.FindVersion(use.Type, use.Name, use.Selector)
	return err == nil && !use.Is(current)
}

// RolledOutDefault returns what was a package's default version during a rollout. It returns nil if
// the rollout is nil or did not record that, or if the version no longer exists.
func RolledOutDefault(v state.View, rollout *state.Execution, name string) *fleet.DefinitionVersion {
	d := v.Definition(fleet.PackageType, name)
	if rollout == nil || d == nil {
		return nil
	}

	i := slices.IndexFunc(rollout.Uses, func(use fleet.ExecutionUse) bool {
		followsDefault := use.Type == d.Type && use.Name == d.Name && use.Selector == ""
		return followsDefault && use.Is(d.Version(use.Version))
	})
	if i < 0 {
		return nil
	}
	return d.Version(rollout.Uses[i].Version)
}

// ScheduledDefault returns the version of a package that a host's scheduled runs install if they name
// none. That is current, the default version, once all of the host's associations have rolled it out.
func (c *Catalog) ScheduledDefault(v state.View, n *fleet.Node, name string, current *fleet.DefinitionVersion) *fleet.DefinitionVersion {
	for _, a := range c.Active {
		canInstall := !a.Paused && a.Err == nil && policy.Account(a.Association.RunAs) == "root"
		if !canInstall || !a.Selector(v)(n) {
			continue
		}
		tested := RolledOutDefault(v, v.Rollouts(a.Name).Active, name)
		if tested != nil && tested.N != current.N {
			return tested
		}
	}
	return current
}
