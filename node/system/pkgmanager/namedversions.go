package pkgmanager

// This file finds the versions that NAME or NAME=VERSION stands for in the repositories of an
// imitation. Unlike Closure, it includes those that the host has installed or superseded.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// NamedVersions returns the version that n names, if a repository has it.
func (im *AptImitation) NamedVersions(ctx context.Context, _ []patchspec.Package, n patchspec.Named) ([]patchspec.Target, error) {
	n.Name = strings.ToLower(n.Name)
	out, err := im.Read(ctx, "apt-cache", "-o", "APT::Cmd::Pattern-Only=true", "--no-all-versions", "show", "--", n.String())
	if err != nil {
		return nil, err
	}
	fields := pkgtool.ParseFields(out)
	named := patchspec.Target{Name: fields["Package"], Arch: fields["Architecture"], Version: fields["Version"]}

	// apt also shows an installed version that no repository has.
	locations, err := im.Locate(ctx, map[patchspec.Target]bool{named: true})
	if err != nil {
		return nil, err
	}
	if len(locations) == 0 {
		return nil, nil
	}
	return []patchspec.Target{named}, nil
}

// NamedVersions returns the version that n names, if a repository has it, and the downgrades of
// installed packages that it requires.
func (im *DnfImitation) NamedVersions(ctx context.Context, installed []patchspec.Package, n patchspec.Named) ([]patchspec.Target, error) {
	// On a host without packages, the steps have the package and all of its dependencies.
	steps, err := im.Closure(ctx, nil, nil, []patchspec.Named{n})
	if err != nil {
		return nil, err
	}

	var versions []patchspec.Target
	for _, s := range steps {
		if t := s.Target(); rpmMatches(n, t) || hasLaterRPM(installed, t) {
			versions = append(versions, t)
		}
	}
	return versions, nil
}

func hasLaterRPM(installed []patchspec.Package, t patchspec.Target) bool {
	return slices.ContainsFunc(installed, func(p patchspec.Package) bool {
		return p.SamePackage(t) && pkgversion.RPM(p.Version, t.Version) > 0
	})
}
