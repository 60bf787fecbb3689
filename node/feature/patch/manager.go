package patch

import (
	"context"
	"strings"
	"time"
)

// Manager is a host's package manager. It reports facts and runs requests, and knows nothing
// about baselines. Unparsable output is an error, never an empty list.
type Manager interface {
	// UpdateLists downloads the package lists. Any source that cannot be read is an error.
	// No other method may download lists, or an installation could differ from its plan.
	UpdateLists(ctx context.Context) error

	// Installed lists every installed version of every package.
	Installed(ctx context.Context) ([]Package, error)

	// Inspect returns the installed packages and the available updates.
	Inspect(ctx context.Context) (*Found, error)

	// Files lists the paths that installed packages own.
	Files(ctx context.Context, packages []Target) ([]string, error)

	// Resolve returns every change that install would make, or why it cannot run.
	Resolve(ctx context.Context, req InstallRequest) ([]Step, error)

	// Fetch downloads what install needs.
	Fetch(ctx context.Context, req InstallRequest) error

	// Install runs a request and keeps "automatically installed" marks. It must not wait
	// for a lock (see tools.once and locked): the caller resolves again before it retries.
	Install(ctx context.Context, req InstallRequest) error

	// RepairDatabase finishes an interrupted transaction. It calls allow before it adds a package
	// version, or removes anything but the older half of a duplicate.
	RepairDatabase(ctx context.Context, allow func([]Step) error) error
}

// Target is one version of a package. An rpm's epoch 0 is left out.
type Target struct{ Name, Arch, Version string }

func (t Target) ID() string {
	if t.Arch == "" && !strings.Contains(t.Name, ".") { // a Windows update
		return t.Name
	}
	return t.Name + "." + t.Arch
}

// SameVersion reports whether two targets are the same version of the same package.
func (t Target) SameVersion(other Target) bool {
	return t.SamePackage(other) && t.Version == other.Version
}

// SamePackage allows for packages that change to or from being architecture-independent.
func (t Target) SamePackage(other Target) bool {
	if t.Name != other.Name {
		return false
	}
	return t.Arch == other.Arch || t.archIndependent() || other.archIndependent()
}

func (t Target) archIndependent() bool {
	return t.Arch == "all" || t.Arch == "noarch"
}

// SplitID splits "name.arch".
func SplitID(id string) (name, arch string) {
	i := strings.LastIndexByte(id, '.')
	if i < 0 {
		return id, ""
	}
	return id[:i], id[i+1:]
}

// InstallRequest is one transaction for a package manager.
type InstallRequest struct {
	Install []Target // exactly these versions; some may be installed already
	Exclude []Target // must not be installed, not even as weak dependencies
	Prefer  []Target // a hint: versions to take if a dependency needs these packages
	Remove  bool     // conflicts may be resolved by removing packages

	Downgrade bool // the versions to install are older, and may exist only in the cache
}

// Package is an installed package.
type Package struct {
	Target
	Section, Priority string
	Held              bool      // the host forbids any change to it
	ThirdParty        bool      // its vendor is known not to be the distribution
	Broken            string    // why it is not completely installed
	InstalledTime     time.Time // zero if unknown
}

// Source is a package repository.
type Source struct {
	Names      []string // for the Repository filter; the first one is displayed
	Origin     string   // publisher, where fixes are known only by their source
	Classifies bool     // the repository marks its security updates
}

// Update is an available version that would replace an installed package: a newer one,
// or another package that obsoletes it.
type Update struct {
	Target
	Sources []*Source
	Hold    string // why the host's configuration forbids it: heldReason or pinnedReason
}

// Fix records that a package version, and every later one, corrects an issue.
type Fix struct {
	Name, Version  string
	Classification string    // Security, Bugfix, Enhancement, ...
	Severity       string    // Critical, Important, Moderate or Medium, Low; empty if not published
	Origin         string    // if set, only later versions from this origin are known to have it
	IDs            []string  // the advisory, then its CVEs
	Released       time.Time // zero if not published

	properties map[string][]string // Windows updates only, by filter key
}

// Found holds a host's installed packages and available updates. The lists need not be sorted.
type Found struct {
	Product  string // Debian12; set by the caller
	Compare  func(a, b string) int
	Plain    string    // classification of updates without a fix, if any
	Packages []Package // as manager.installed lists them
	Sources  []*Source // all enabled ones
	Problems []string  // why sources are unreliable despite a successful refresh, with the remedy
	Notes    []string
	Like     *Reference // selects the updates, if set; set by the caller

	Updates map[string][]Update // by pkg.id, including those that the host forbids

	// Fixes maps pkg.id to the fixes of that package, whether or not they are installed or
	// available, and of packages that obsolete it. Fixes of packages that are not installed may be
	// listed under their own ID, so that rejected advisories apply to new dependencies.
	Fixes map[string][]Fix

	OnRequest  []Update // newer versions that are installed only on request, such as backports
	Deferred   []string // by pkg.id, the packages whose phased update is among onRequest
	standalone []*offer // Windows updates, installed or not; they belong to no package
}

// Newest lists each package once. Kernels, for example, are installed several times.
func (f *Found) Newest() (all []*Package) {
	at := map[string]int{}
	for i := range f.Packages {
		p := &f.Packages[i]
		if j, twice := at[p.ID()]; !twice {
			at[p.ID()] = len(all)
			all = append(all, p)
		} else if f.Compare(p.Version, all[j].Version) > 0 {
			all[j] = p
		}
	}
	return all
}
