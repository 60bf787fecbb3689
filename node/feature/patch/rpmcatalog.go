package patch

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/pkgversion"
)

// rpmRepo is an enabled repository.
type rpmRepo struct {
	source
	repomd   string // path of its cached repomd.xml
	priority int    // the lowest number wins
}

// build is a package version in one repository.
type build struct {
	target
	repo      string
	vendor    string   // zypper only
	obsoletes []string // "name" or "name <= version"
}

// catalog is what the repositories of an rpm host contain.
type catalog struct {
	repos           map[string]*rpmRepo
	builds          []build
	problems, notes []string

	// Set by inspect.
	byName  map[string][]*build
	vendors map[target]string // vendors of the installed packages
	native  string            // the host's main architecture
}

const noarch = "noarch"

func (m *rpm) inspect(ctx context.Context) (*found, error) {
	packages, vendors, err := m.database(ctx)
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
	if d, isDnf := m.frontend.(*dnf); isDnf && m.described == "" {
		if err := d.markDuplicates(ctx, packages); err != nil {
			return nil, err
		}
	}
	c.vendors = vendors
	if err := c.index(packages); err != nil {
		return nil, err
	}

	f := &found{
		compare:  pkgversion.RPM,
		packages: packages,
		problems: c.problems,
		notes:    c.notes,
		updates:  map[string][]update{},
		fixes:    map[string][]fix{},
	}
	installed := map[string][]*pkg{}
	for _, p := range f.newest() {
		installed[p.name] = append(installed[p.name], p)
	}

	errata, err := c.readErrata(ctx, installed)
	if err != nil {
		return nil, err
	}
	for _, r := range c.repos {
		if len(c.builds) > 0 || r.classifies {
			f.sources = append(f.sources, &r.source)
		}
	}

	// Updates come before fixes, because they decide which fixes apply.
	if err := m.addUpdates(ctx, f, c, installed, errata.retracted); err != nil {
		return nil, err
	}
	errata.assign(f, c, installed, readSections(m.path("/etc/dnf/modules.d/*.module")))
	return f, nil
}

// addUpdates fills f.updates with the builds that replace an installed package.
func (m *rpm) addUpdates(ctx context.Context, f *found, c *catalog, installed map[string][]*pkg, retracted map[target]bool) error {
	var hold func(*pkg, *build) string
	for i := range c.builds {
		b := &c.builds[i]
		for _, p := range c.replaced(b, installed) {
			if hold == nil { // an up-to-date host needs no more queries
				var err error
				hold, err = m.holds(ctx, c)
				if err != nil {
					return err
				}
			}

			if !retracted[b.target] {
				u := update{target: b.target, sources: []*source{&c.repos[b.repo].source}, hold: hold(p, b)}
				f.updates[p.id()] = mergeUpdate(f.updates[p.id()], u)
			}
		}
	}
	return nil
}

// index drops source packages, and sets byName and native.
func (c *catalog) index(packages []pkg) error {
	c.builds = slices.DeleteFunc(c.builds, func(b build) bool { return b.arch == "src" || b.arch == "nosrc" })
	c.byName = map[string][]*build{}
	for i := range c.builds {
		b := &c.builds[i]
		if c.repos[b.repo] == nil {
			return fmt.Errorf("%s is offered by %q, which is not an enabled repository", b.id(), b.repo)
		}
		c.byName[b.name] = append(c.byName[b.name], b)
	}

	count := map[string]int{}
	for _, p := range packages {
		count[p.arch]++
		if p.arch != noarch && count[p.arch] > count[c.native] {
			c.native = p.arch
		}
	}
	return nil
}

// mergeUpdate adds u, listing each version once. A version is not held if any of its
// repositories permits it.
func mergeUpdate(all []update, u update) []update {
	i := slices.IndexFunc(all, func(v update) bool { return v.target == u.target })
	switch {
	case i < 0:
		return append(all, u)
	case u.hold == "" && all[i].hold != "":
		// The report names the first source, which should be one that permits the update.
		all[i].hold = ""
		all[i].sources = append(u.sources, all[i].sources...)
	case !slices.Contains(all[i].sources, u.sources[0]):
		all[i].sources = append(all[i].sources, u.sources...)
	}
	return all
}

// succeeds reports whether a package of one architecture can be upgraded to another.
func (c *catalog) succeeds(from, to string) bool {
	if from == to || to == noarch {
		return true
	}
	native := c.native == "" || to == c.native
	return from == noarch && native
}

// replaced lists the installed packages that a build upgrades or obsoletes.
func (c *catalog) replaced(b *build, installed map[string][]*pkg) (all []*pkg) {
	for _, p := range installed[b.name] {
		if c.succeeds(p.arch, b.arch) {
			if pkgversion.RPM(b.version, p.version) <= 0 {
				return nil // this build, or a later one, is installed
			}
			all = append(all, p)
		}
	}

	for _, relation := range b.obsoletes {
		name, _, _ := strings.Cut(relation, " ")
		for _, p := range installed[name] {
			if name == b.name || !satisfies(p.target, relation) {
				continue
			}

			// Use the native build if the successor has none for p's architecture.
			sameArch := func(other *build) bool { return other.arch == p.arch }
			standsIn := b.arch == c.native && !slices.ContainsFunc(c.byName[b.name], sameArch)
			if standsIn || c.succeeds(p.arch, b.arch) {
				all = append(all, p)
			}
		}
	}
	return all
}

// satisfies evaluates "name" or "name <= version". A version without a release stands for
// all its releases.
func satisfies(t target, relation string) bool {
	words := strings.Fields(relation)
	if len(words) != 3 || words[0] != t.name {
		return relation == t.name
	}

	operator, version := words[1], words[2]
	if !strings.Contains(version, "-") {
		t.version, _, _ = strings.Cut(t.version, "-")
	}
	return operatorAccepts(operator, pkgversion.RPM(t.version, version))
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
	return slices.ContainsFunc(c.byName[b.name], func(other *build) bool {
		return other.samePackage(b.target) && c.repos[other.repo].priority < c.repos[b.repo].priority && counts(other)
	})
}

// readSections reads the values of INI files, by section and key.
func readSections(pattern string) map[[2]string]string {
	values := map[[2]string]string{}
	for _, path := range matchingFiles(pattern) {
		section := ""
		for line := range strings.Lines(string(readSmall(path))) {
			if name, ok := strings.CutPrefix(line, "["); ok {
				section, _, _ = strings.Cut(name, "]")
			} else if key, value, ok := strings.Cut(line, "="); ok {
				values[[2]string{section, strings.TrimSpace(key)}] = strings.TrimSpace(value)
			}
		}
	}
	return values
}

func matchingFiles(pattern string) []string {
	paths, _ := filepath.Glob(pattern) //nolint:errcheck // a malformed pattern matches nothing
	return paths
}
