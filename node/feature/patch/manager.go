package patch

import (
	"context"
	"strings"
	"time"
)

// manager is a host's package manager. It reports facts and runs requests, and knows nothing
// about baselines. Unparsable output is an error, never an empty list.
type manager interface {
	// refresh downloads the package lists. Any source that cannot be read is an error.
	// No other method may download lists, or an installation could differ from its plan.
	refresh(ctx context.Context) error

	// installed lists every installed version of every package.
	installed(ctx context.Context) ([]pkg, error)

	// inspect returns the installed packages and the available updates.
	inspect(ctx context.Context) (*found, error)

	// files lists the paths that installed packages own.
	files(ctx context.Context, packages []target) ([]string, error)

	// resolve returns every change that install would make, or why it cannot run.
	resolve(ctx context.Context, req request) ([]Step, error)

	// fetch downloads what install needs.
	fetch(ctx context.Context, req request) error

	// install runs a request and keeps "automatically installed" marks. It must not wait
	// for a lock (see tools.once and locked): the caller resolves again before it retries.
	install(ctx context.Context, req request) error

	// repairDatabase finishes an interrupted transaction. It calls allow before it adds a package
	// version, or removes anything but the older half of a duplicate.
	repairDatabase(ctx context.Context, allow func([]Step) error) error
}

// target is one version of a package. An rpm's epoch 0 is left out.
type target struct{ name, arch, version string }

func (t target) id() string {
	if t.arch == "" && !strings.Contains(t.name, ".") { // a Windows update
		return t.name
	}
	return t.name + "." + t.arch
}

// is reports whether two targets are the same version of the same package.
func (t target) is(other target) bool { return t.samePackage(other) && t.version == other.version }

// samePackage allows for packages that change to or from being architecture-independent.
func (t target) samePackage(other target) bool {
	if t.name != other.name {
		return false
	}
	return t.arch == other.arch || t.archIndependent() || other.archIndependent()
}

func (t target) archIndependent() bool {
	return t.arch == "all" || t.arch == "noarch"
}

// splitID splits "name.arch".
func splitID(id string) (name, arch string) {
	i := strings.LastIndexByte(id, '.')
	if i < 0 {
		return id, ""
	}
	return id[:i], id[i+1:]
}

// request is one transaction for a package manager.
type request struct {
	install []target // exactly these versions; some may be installed already
	exclude []target // must not be installed, not even as weak dependencies
	prefer  []target // a hint: versions to take if a dependency needs these packages
	remove  bool     // conflicts may be resolved by removing packages

	downgrade bool // the versions to install are older, and may exist only in the cache
}

// pkg is an installed package.
type pkg struct {
	target
	section, priority string
	held              bool      // the host forbids any change to it
	thirdParty        bool      // its vendor is known not to be the distribution
	broken            string    // why it is not completely installed
	installed         time.Time // zero if unknown
}

// source is a package repository.
type source struct {
	names      []string // for the Repository filter; the first one is displayed
	origin     string   // publisher, where fixes are known only by their source
	classifies bool     // the repository marks its security updates
}

// update is an available version that would replace an installed package: a newer one,
// or another package that obsoletes it.
type update struct {
	target
	sources []*source
	hold    string // why the host's configuration forbids it: heldReason or pinnedReason
}

// fix records that a package version, and every later one, corrects an issue.
type fix struct {
	name, version  string
	classification string    // Security, Bugfix, Enhancement, ...
	severity       string    // Critical, Important, Moderate or Medium, Low; empty if not published
	origin         string    // if set, only later versions from this origin are known to have it
	ids            []string  // the advisory, then its CVEs
	released       time.Time // zero if not published

	properties map[string][]string // Windows updates only, by filter key
}

// found holds a host's installed packages and available updates. The lists need not be sorted.
type found struct {
	product  string // Debian12; set by the caller
	compare  func(a, b string) int
	plain    string    // classification of updates without a fix, if any
	packages []pkg     // as manager.installed lists them
	sources  []*source // all enabled ones
	problems []string  // why sources are unreliable despite a successful refresh, with the remedy
	notes    []string
	like     *reference // selects the updates, if set; set by the caller

	updates map[string][]update // by pkg.id, including those that the host forbids

	// fixes maps pkg.id to the fixes of that package, whether or not they are installed or
	// available, and of packages that obsolete it. Fixes of packages that are not installed may be
	// listed under their own ID, so that rejected advisories apply to new dependencies.
	fixes map[string][]fix

	onRequest  []update // newer versions that are installed only on request, such as backports
	deferred   []string // by pkg.id, the packages whose phased update is among onRequest
	standalone []*offer // Windows updates, installed or not; they belong to no package
}

// newest lists each package once. Kernels, for example, are installed several times.
func (f *found) newest() (all []*pkg) {
	at := map[string]int{}
	for i := range f.packages {
		p := &f.packages[i]
		if j, twice := at[p.id()]; !twice {
			at[p.id()] = len(all)
			all = append(all, p)
		} else if f.compare(p.version, all[j].version) > 0 {
			all[j] = p
		}
	}
	return all
}
