package pkgmanager

// This file finds out why a host's dnf configuration forbids an update. The cause can be an exclude or
// a version lock, which are reported as "held", or a repository with a higher priority ("pinned").
//
// No single query of dnf shows that, so two are combined. repoquery applies excludes to every
// version, but ignores version locks and priorities. check-update applies all three, but lists
// only the newest version. A build is one version of a package in one repository.

import (
	"context"
	"slices"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// holds returns a function that reports why the host's configuration forbids an update, or "" if
// nothing does.
func (d *dnf) holds(ctx context.Context, c *catalog) (func(*patchspec.Package, *build) string, error) {
	builds, err := d.repoquery(ctx, applyExcludes)
	if err != nil {
		return nil, err
	}
	rules := &dnfUpdateRules{dnf: d, catalog: c, passesExcludes: buildSet(builds)}

	rules.proposed, err = d.proposedUpdates(ctx)
	if err != nil {
		return nil, err
	}
	return rules.holdReason, nil
}

// dnfUpdateRules has the results of the two queries.
type dnfUpdateRules struct {
	dnf     *dnf
	catalog *catalog

	passesExcludes func(*build) bool             // from repoquery
	proposed       map[string][]patchspec.Target // from check-update, by package name
}

// holdReason returns why the host forbids an update to b, or "" if it does not.
func (r *dnfUpdateRules) holdReason(_ *patchspec.Package, b *build) string {
	if !r.passesExcludes(b) {
		return patchspec.HeldReason
	}

	// A repository with a higher priority hides b, unless dnf proposes this very version.
	proposed := r.proposed[b.Name]
	if r.catalog.outranked(b, r.passesExcludes) && !slices.Contains(proposed, b.Target) {
		return patchspec.PinnedReason
	}

	if r.dnf.Foreign {
		return "" // dnf imitates another host, so there are no proposals to compare with
	}

	// Unless a version lock applies, dnf proposes this version or a later one.
	for _, t := range proposed {
		if t.SamePackage(b.Target) && pkgversion.RPM(t.Version, b.Version) >= 0 {
			return ""
		}
	}
	return patchspec.HeldReason
}

// proposedUpdates returns the versions that dnf itself would upgrade to, by name.
func (d *dnf) proposedUpdates(ctx context.Context) (map[string][]patchspec.Target, error) {
	if d.Foreign {
		return nil, nil // dnf imitates another host, with an empty package database
	}
	queries := [][]string{{"check-update"}}
	if d.five {
		queries = [][]string{{"check-upgrade"}, {"list", "--obsoletes"}}
	}

	newest := map[string][]patchspec.Target{}
	for _, args := range queries {
		out, err := d.query(ctx, args...)
		if err != nil && !pkgtool.ExitedWith(err, dnfExitUpdates) {
			return nil, err
		}
		builds, err := parseListing(out)
		if err != nil {
			return nil, err
		}
		for _, b := range builds {
			newest[b.Name] = append(newest[b.Name], b.Target)
		}
	}
	return newest, nil
}

// buildSet returns a test for membership in builds.
func buildSet(builds []build) func(*build) bool {
	set := map[patchspec.Target][]string{}
	for _, b := range builds {
		set[b.Target] = append(set[b.Target], b.repo)
	}
	return func(b *build) bool { return slices.Contains(set[b.Target], b.repo) }
}
