package pkgmanager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// rpmRepo is an enabled repository.
type rpmRepo struct {
	patchscan.Source
	repomd   string // path of its cached repomd.xml
	priority int    // the lowest number wins

	lastAdvisory time.Time // zero if it has none with a date
}

// build is a package version in one repository.
type build struct {
	patchspec.Target
	repo      string
	vendor    string   // zypper only
	obsoletes []string // "name" or "name <= version"
}

// catalog is what the repositories of an rpm host contain.
type catalog struct {
	repos           map[string]*rpmRepo
	builds          []build
	problems, notes []string

	// Set by Inspect.
	byName  map[string][]*build
	vendors map[patchspec.Target]string // vendors of the installed packages
	native  string                      // the host's main architecture
}

// Inspect compares the rpm database with the repositories. It returns the installed packages,
// their updates, and the fixes that the repositories' errata list for them.
func (m *rpm) Inspect(ctx context.Context) (*patchscan.Found, error) {
	packages, vendors, err := m.queryInstalled(ctx)
	if err != nil {
		return nil, err
	}
	if err := m.markThirdParty(ctx, packages, vendors); err != nil {
		return nil, err
	}

	c, err := m.catalog(ctx)
	if err != nil {
		return nil, err
	}
	inspectsThisHost := m.described == "" // a DnfImitation has only another host's list of packages
	if d, isDnf := m.frontend.(*dnf); isDnf && inspectsThisHost {
		if err := d.markDuplicates(ctx, packages); err != nil {
			return nil, err
		}
	}
	c.vendors = vendors
	if err := c.index(packages); err != nil {
		return nil, err
	}

	f := &patchscan.Found{
		Compare:  pkgversion.RPM,
		Packages: packages,
		Listed:   c.listedVersions(packages),
		Problems: c.problems,
		Notes:    c.notes,
		Updates:  map[string][]patchscan.Update{},
		Fixes:    map[string][]patchscan.Fix{},
	}
	installed := map[string][]*patchspec.Package{}
	for _, p := range f.Newest() {
		installed[p.Name] = append(installed[p.Name], p)
	}

	errata, err := c.readErrata(ctx, installed)
	if err != nil {
		return nil, err
	}
	for _, r := range c.repos {
		if len(c.builds) > 0 || r.Classifies {
			f.Sources = append(f.Sources, &r.Source)
		}
	}
	c.markBase(f)
	m.checkStale(f, c)

	// Updates come before fixes, because they decide which fixes apply.
	if err := m.addUpdates(ctx, f, c, installed, errata.retracted); err != nil {
		return nil, err
	}
	modules := pkgtool.ReadSections(m.Path("/etc/dnf/modules.d/*.module"))
	errata.assign(f, c, installed, modules)

	if d, isDnf := m.frontend.(*dnf); isDnf {
		if err := d.dateOriginalFixes(ctx, f); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// addUpdates fills f.Updates with the builds that replace an installed package.
func (m *rpm) addUpdates(
	ctx context.Context, f *patchscan.Found, c *catalog, installed map[string][]*patchspec.Package, retracted map[patchspec.Target]bool,
) error {
	// holdReason returns why the host's configuration forbids an update, or "". It is loaded at
	// the first update, which spares an up-to-date host the queries.
	var holdReason func(*patchspec.Package, *build) string

	for i := range c.builds {
		b := &c.builds[i]
		for _, p := range c.packagesReplacedBy(b, installed) {
			if holdReason == nil {
				var err error
				holdReason, err = m.holds(ctx, c)
				if err != nil {
					return err
				}
			}
			if retracted[b.Target] {
				continue
			}

			update := patchscan.Update{
				Target:  b.Target,
				Sources: []*patchscan.Source{&c.repos[b.repo].Source},
				Hold:    holdReason(p, b),
			}
			f.Updates[p.ID()] = mergeUpdate(f.Updates[p.ID()], update)
		}
	}
	return nil
}

// index drops source packages, and sets byName and native.
func (c *catalog) index(packages []patchspec.Package) error {
	c.builds = slices.DeleteFunc(c.builds, func(b build) bool { return b.Arch == "src" || b.Arch == "nosrc" })
	c.byName = map[string][]*build{}
	for i := range c.builds {
		b := &c.builds[i]
		if c.repos[b.repo] == nil {
			return fmt.Errorf("%s is offered by %q, which is not an enabled repository", b.ID(), b.repo)
		}
		c.byName[b.Name] = append(c.byName[b.Name], b)
	}

	// The native architecture is the most common one among the installed packages.
	count := map[string]int{}
	for _, p := range packages {
		count[p.Arch]++
		if p.Arch != patchspec.NoArch && count[p.Arch] > count[c.native] {
			c.native = p.Arch
		}
	}
	return nil
}

// mergeUpdate adds u, which has one source, listing each version once. A version is not held if
// any of its repositories permits it.
func mergeUpdate(all []patchscan.Update, u patchscan.Update) []patchscan.Update {
	i := slices.IndexFunc(all, func(v patchscan.Update) bool { return v.Target == u.Target })
	switch {
	case i < 0:
		return append(all, u)
	case u.Hold == "" && all[i].Hold != "":
		// The report names the first source, which should be one that permits the update.
		all[i].Hold = ""
		all[i].Sources = append(u.Sources, all[i].Sources...)
	case !slices.Contains(all[i].Sources, u.Sources[0]):
		all[i].Sources = append(all[i].Sources, u.Sources...)
	}
	return all
}

// canUpgradeArch reports whether a package of one architecture can be upgraded to another.
func (c *catalog) canUpgradeArch(from, to string) bool {
	if from == to || to == patchspec.NoArch {
		return true
	}
	native := c.native == "" || to == c.native
	return from == patchspec.NoArch && native
}

// packagesReplacedBy lists the installed packages that a build upgrades or obsoletes.
func (c *catalog) packagesReplacedBy(b *build, installed map[string][]*patchspec.Package) (all []*patchspec.Package) {
	for _, p := range installed[b.Name] {
		if c.canUpgradeArch(p.Arch, b.Arch) {
			if pkgversion.RPM(b.Version, p.Version) <= 0 {
				return nil // this build, or a later one, is installed
			}
			all = append(all, p)
		}
	}

	return append(all, c.obsoletedBy(b, installed)...)
}

// obsoletedBy lists the installed packages of other names that a build's Obsoletes relations match.
func (c *catalog) obsoletedBy(b *build, installed map[string][]*patchspec.Package) (all []*patchspec.Package) {
	for _, relation := range b.obsoletes {
		name, _, _ := strings.Cut(relation, " ")
		for _, p := range installed[name] {
			if name == b.Name || !satisfies(p.Target, relation) {
				continue
			}

			// Use the native build if the successor has none for p's architecture.
			sameArch := func(other *build) bool { return other.Arch == p.Arch }
			standsIn := b.Arch == c.native && !slices.ContainsFunc(c.byName[b.Name], sameArch)
			if standsIn || c.canUpgradeArch(p.Arch, b.Arch) {
				all = append(all, p)
			}
		}
	}
	return all
}

// satisfies reports whether t matches a relation, which is "name" or like "name <= version". A
// version without a release matches all its releases: 1.2-3 satisfies "name = 1.2".
func satisfies(t patchspec.Target, relation string) bool {
	words := strings.Fields(relation)
	if len(words) != 3 || words[0] != t.Name {
		return relation == t.Name
	}

	operator, version := words[1], words[2]
	if !strings.Contains(version, "-") {
		t.Version, _, _ = strings.Cut(t.Version, "-")
	}
	return operatorAccepts(operator, pkgversion.RPM(t.Version, version))
}

// operatorAccepts reports whether the result of a comparison satisfies an operator such as "<=".
func operatorAccepts(operator string, order int) bool {
	switch {
	case order < 0:
		return strings.Contains(operator, "<")
	case order > 0:
		return strings.Contains(operator, ">")
	}
	return strings.Contains(operator, "=")
}

// outranked reports whether a higher-priority repository has a build of the same package. It
// considers only builds for which counts returns true.
func (c *catalog) outranked(b *build, counts func(*build) bool) bool {
	return slices.ContainsFunc(c.byName[b.Name], func(other *build) bool {
		return other.SamePackage(b.Target) && c.repos[other.repo].priority < c.repos[b.repo].priority && counts(other)
	})
}
