package pkgmanager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgtool"
)

// Goal is the state that an Ensurer brings some packages to.
type Goal struct {
	Packages      []patchspec.Named
	State         string // Present, Absent or Latest
	AllowRemovals bool   // allow removing packages that depend on these or conflict with them
	Check         bool   // only report the changes

	// Undone returns the versions that an undo has put on hold, as "name.arch version".
	Undone func() ([]string, error)
}

// Supplier gets packages from a snapshot instead of the host's repositories.
type Supplier interface {
	// CheckCarried returns an error if a step needs a package that the snapshot lacks.
	CheckCarried(ctx context.Context, steps []patchspec.Step, downgrade bool) error

	// Obtain puts the packages of some steps where the package manager finds them.
	Obtain(ctx context.Context, steps []patchspec.Step, downgrade bool) error

	// RepairDatabase is like that of Manager, but obtains the packages that it needs.
	RepairDatabase(ctx context.Context, allow func([]patchspec.Step) error) error
}

// Ensurer brings some of a host's packages to the state that a Goal describes. Query reads what is
// installed, Unmet compares that with the goal, and Change or Upgrade runs the package manager.
//
// Packages come from the host's repositories, or from a snapshot, which is a frozen copy of them.
type Ensurer struct {
	*pkgtool.Tools
	Goal
	m      Manager
	apt    *apt   // the same manager as m, or nil on an rpm host
	native string // dpkg's architecture, once known

	via Supplier // nil without a snapshot
}

// NewEnsurer returns an Ensurer that uses the host's package manager and repositories.
func NewEnsurer(t *pkgtool.Tools, goal Goal) (*Ensurer, error) {
	m, _, err := Open(t)
	if err != nil {
		return nil, errors.New("no supported package manager on this system: expected apt, dnf, yum or zypper")
	}

	e := &Ensurer{Tools: t, Goal: goal, m: m}
	e.apt, _ = m.(*apt)
	e.Packages = slices.Clone(goal.Packages)
	if e.apt != nil { // Debian's names are lower-case
		for i, n := range e.Packages {
			e.Packages[i].Name = strings.ToLower(n.Name)
		}
	}
	return e, nil
}

// Manager returns the package manager that e uses.
func (e *Ensurer) Manager() Manager { return e.m }

// UseSnapshot makes e use a snapshot's indexes and packages. t and view are those of its Sharer.
func (e *Ensurer) UseSnapshot(t *pkgtool.Tools, view Manager, packages Supplier) {
	e.Tools = t
	e.m = view
	e.apt, _ = view.(*apt)
	e.via = packages
}

// Differences lists the changes that a goal needs, judging by the package database alone.
func Differences(ctx context.Context, t *pkgtool.Tools, goal Goal) ([]string, error) {
	e, err := NewEnsurer(t, goal)
	if err != nil {
		return nil, err
	}
	packages, err := e.Query(ctx)
	if err != nil {
		return nil, err
	}

	// A named package also needs a change if it is installed, but marked as a mere dependency.
	_, packageChanges := e.Unmet(packages)
	_, markChanges, err := e.findAutoInstalled(ctx, packages)
	return append(packageChanges, markChanges...), err
}

// Query lists at least the named packages. Listing all is slow with rpm.
func (e *Ensurer) Query(ctx context.Context) ([]patchspec.Package, error) {
	if e.apt != nil {
		// matchesName needs the native architecture, which is that of dpkg's own package.
		packages, err := e.m.Installed(ctx)
		if i := slices.IndexFunc(packages, func(p patchspec.Package) bool { return p.Name == "dpkg" }); i >= 0 {
			e.native = packages[i].Arch
		}
		return packages, err
	}

	args := []string{"rpm", "-q", "--qf", rpmFormat, "--"}
	for _, n := range e.Packages {
		args = append(args, n.Name)
	}
	out, stderr, err := e.ReadBoth(ctx, args...)
	if strings.Contains("\n"+stderr, "\nerror:") {
		return nil, fmt.Errorf("cannot read the rpm database: %s", pkgtool.ErrorSummary(stderr))
	}
	// rpm also fails if one of the packages is not installed.
	notInstalled := ctx.Err() == nil && rpmNotInstalled.MatchString(out)
	if err != nil && !notInstalled {
		return nil, err
	}

	packages, _, err := parseRPM(rpmNotInstalled.ReplaceAllString(out, ""))
	return packages, err
}

var rpmNotInstalled = lazyregexp.New(`(?m)^package \S+ is not installed\n`)

// matchesName reports whether n names a package, in any version. A name can include an
// architecture, as in "curl.x86_64" for rpm and "curl:amd64" for apt.
func (e *Ensurer) matchesName(n patchspec.Named, t patchspec.Target) bool {
	if e.apt == nil {
		return n.Name == t.Name || n.Name == t.ID()
	}

	switch n.Name {
	case t.Name:
		// A bare name means the native architecture, but a removal covers all of them.
		native := e.native == "" || t.Arch == e.native || t.Arch == "all"
		return native || e.State == patchspec.Absent
	case t.Name + ":" + t.Arch:
		return true
	case t.Name + ":" + e.native:
		return t.Arch == "all"
	}
	return false
}

// satisfies is like matchesName, but also compares the version if n has one.
func (e *Ensurer) satisfies(n patchspec.Named, t patchspec.Target) bool {
	switch {
	case !e.matchesName(n, t):
		return false
	case n.Version == "":
		return true
	case e.apt != nil:
		return pkgversion.Deb(n.Version, t.Version) == 0
	}

	// An rpm's version is [EPOCH:]VERSION-RELEASE, and n may omit both the epoch and the release.
	have := t.Version
	if !strings.Contains(n.Version, ":") {
		have = patchspec.WithoutEpoch(have)
	}
	want := strings.TrimPrefix(n.Version, "0:") // a Target omits the epoch 0

	// With the dashes, 1.2 matches 1.2-3 but not 1.20-3.
	return strings.HasPrefix(have+"-", want+"-")
}

func (e *Ensurer) matching(n patchspec.Named, packages []patchspec.Package) (all []patchspec.Package) {
	for _, p := range packages {
		if e.matchesName(n, p.Target) {
			all = append(all, p)
		}
	}
	return all
}

// Unmet returns the packages that are not in the desired state, and what each needs.
func (e *Ensurer) Unmet(packages []patchspec.Package) (unmet []patchspec.Named, texts []string) {
	for _, n := range e.Packages {
		if text, needed := e.neededChange(n, packages); needed {
			unmet = append(unmet, n)
			texts = append(texts, text)
		}
	}
	return unmet, texts
}

// neededChange describes what would bring one named package to the desired state.
func (e *Ensurer) neededChange(n patchspec.Named, packages []patchspec.Package) (text string, needed bool) {
	have := e.matching(n, packages)
	for _, p := range have {
		if !e.satisfies(n, p.Target) {
			continue
		}
		switch {
		case e.State == patchspec.Absent:
			return fmt.Sprintf("remove %s %s", p.ID(), p.Version), true
		case p.Broken != "":
			return fmt.Sprintf("configure %s %s", p.ID(), p.Version), true
		default:
			return "", false
		}
	}

	// The named version is not installed.
	switch {
	case e.State == patchspec.Absent:
		return "", false
	case len(have) > 0: // an upgrade or downgrade
		return patchspec.NewStep(have[0].ID(), have[0].Version, n.Version, e.compare).String(), true
	default:
		return strings.TrimSpace("install " + n.Name + " " + n.Version), true
	}
}

func (e *Ensurer) compare(a, b string) int {
	if e.apt != nil {
		return pkgversion.Deb(a, b)
	}
	return pkgversion.RPM(a, b)
}

// Upgrade upgrades those of the named packages that are among packages.
func (e *Ensurer) Upgrade(ctx context.Context, packages []patchspec.Package) (changes []string, err error) {
	var names []patchspec.Named
	for _, n := range e.Packages {
		if len(e.matching(n, packages)) > 0 {
			names = append(names, n)
		}
	}

	if e.apt == nil && len(names) > 0 {
		names, err = e.outdated(ctx, names)
		if err != nil {
			return nil, err
		}
	}
	return e.Change(ctx, patchspec.Upgrade, names)
}

// outdated returns the named rpm packages that have an update. It fails if the update is held,
// because the package manager would skip it silently.
func (e *Ensurer) outdated(ctx context.Context, names []patchspec.Named) (outdated []patchspec.Named, err error) {
	f, err := e.m.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	if len(f.Problems) > 0 {
		return nil, errors.New(strings.Join(f.Problems, "; "))
	}

	for _, n := range names {
		hasInstallable, hasHeld := e.findUpdates(n, f)
		if hasInstallable {
			outdated = append(outdated, n)
		} else if hasHeld {
			return nil, fmt.Errorf("cannot upgrade %s: the package is held, locked or excluded on this host", n)
		}
	}
	return outdated, nil
}

// findUpdates reports which kinds of updates a scan has found for a named package. An update that is
// ruled out for another reason than a hold, such as its repository's priority, counts as neither.
func (e *Ensurer) findUpdates(n patchspec.Named, scan *patchscan.Found) (hasInstallable, hasHeld bool) {
	for _, p := range e.matching(n, scan.Packages) {
		for _, update := range scan.Updates[p.ID()] {
			switch update.Hold {
			case "":
				hasInstallable = true
			case patchspec.HeldReason:
				hasHeld = true
			}
		}
	}
	return hasInstallable, hasHeld
}
