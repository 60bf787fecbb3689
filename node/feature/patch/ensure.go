package patch

// The fleet:package action: named packages are installed, upgraded or removed with the
// package managers and the lock of patching.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/feature/pkgshare"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

// EnsureCommand is the hidden command that runs Ensure.
const EnsureCommand = "__package"

// Desired states of packages.
const (
	Present = "present"
	Absent  = "absent"
	Latest  = "latest"
)

const OwnPackage = "fleet"

// Desired is the state that some packages should have.
type Desired struct {
	Packages      []Named
	State         string
	AllowRemovals bool // allow removing packages that depend on these or conflict with them
	Check         bool // only report the changes

	Dir, Command string // for the patch lock

	Snapshot *Snapshot // replaces the repositories; may be nil
}

// Named is a package as a user names it. Name may include an architecture.
type Named struct{ Name, Version string }

func (n Named) String() string { return strings.TrimSuffix(n.Name+"="+n.Version, "=") }

// namedPackage admits no option, path, group or wildcard.
var namedPackage = lazyregexp.New(`^([A-Za-z0-9_][A-Za-z0-9_.+-]{0,199}(?::[a-z0-9-]{1,20})?)(?:=([0-9][A-Za-z0-9_.+~^:-]{0,99}))?$`)

// ParseNames reads texts that list NAME or NAME=VERSION, separated by commas or spaces.
func ParseNames(state string, texts []string) (all []Named, err error) {
	list := strings.ReplaceAll(strings.Join(texts, " "), ",", " ")
	for _, word := range strings.Fields(list) {
		m := namedPackage.FindStringSubmatch(word)
		if m == nil {
			return nil, fmt.Errorf("invalid package %.80q: expected NAME or NAME=VERSION, without wildcards", word)
		}

		n := Named{Name: m[1], Version: m[2]}
		i := slices.IndexFunc(all, func(other Named) bool { return other.Name == n.Name })
		switch {
		case n.Version != "" && state != Present:
			return nil, fmt.Errorf("%s: a version requires the state present", n)
		case n.Name == OwnPackage && state == Absent:
			return nil, ErrOwnPackage
		case i < 0:
			all = append(all, n)
		case all[i] != n:
			return nil, fmt.Errorf("%s conflicts with %s", n, all[i])
		}
	}

	if len(all) == 0 {
		return nil, errors.New("specify at least one package")
	}
	return all, nil
}

var ErrOwnPackage = errors.New("refusing to remove the package fleet, which manages this host")

// Ensured is what Ensure prints. There can be changes despite an error.
type Ensured struct {
	Changes []string
	Error   string
}

// Goal is the state that an Ensurer brings some packages to.
type Goal struct {
	Packages      []Named
	State         string // Present, Absent or Latest
	AllowRemovals bool   // allow removing packages that depend on these or conflict with them
	Check         bool   // only report the changes

	// Undone returns the versions that an undo has put on hold, by name.arch.
	Undone func() (map[string]string, error)
}

// Supplier gets packages from a snapshot instead of the host's repositories.
type Supplier interface {
	// CheckCarried returns an error if a step needs a package that the snapshot lacks.
	CheckCarried(ctx context.Context, steps []Step, downgrade bool) error

	// Obtain puts the packages of some steps where the package manager finds them.
	Obtain(ctx context.Context, steps []Step, downgrade bool) error

	// RepairDatabase is like that of Manager, but obtains the packages that it needs.
	RepairDatabase(ctx context.Context, allow func([]Step) error) error
}

// Ensurer brings a host to a desired state.
type Ensurer struct {
	*Tools
	Goal
	m      Manager
	apt    *apt   // the same manager as m, or nil on an rpm host
	native string // dpkg's architecture, once known

	via Supplier // nil without a snapshot
}

func NewEnsurer(t *Tools, goal Goal) (*Ensurer, error) {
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
func (e *Ensurer) UseSnapshot(t *Tools, view Manager, packages Supplier) {
	e.Tools = t
	e.m = view
	e.apt, _ = view.(*apt)
	e.via = packages
}

func (d Desired) goal() Goal {
	undone := func() (map[string]string, error) {
		saved, err := Load(d.Dir)
		if err != nil {
			return nil, err
		}
		return saved.Undone, nil
	}
	return Goal{Packages: d.Packages, State: d.State, AllowRemovals: d.AllowRemovals, Check: d.Check, Undone: undone}
}

// Differences compares d with the package database, in one query and without the network.
// It cannot tell whether a package is the latest.
func (d Desired) Differences(ctx context.Context) ([]string, error) {
	return Differences(ctx, &Tools{Log: io.Discard}, d.goal())
}

func Differences(ctx context.Context, t *Tools, goal Goal) ([]string, error) {
	e, err := NewEnsurer(t, goal)
	if err != nil {
		return nil, err
	}
	packages, err := e.Query(ctx)
	if err != nil {
		return nil, err
	}

	_, texts := e.Unmet(packages)
	_, marks, err := e.automatic(ctx, packages)
	return append(texts, marks...), err
}

// Query lists at least the named packages. Listing all is slow with rpm.
func (e *Ensurer) Query(ctx context.Context) ([]Package, error) {
	if e.apt != nil {
		packages, err := e.m.Installed(ctx)
		if i := slices.IndexFunc(packages, func(p Package) bool { return p.Name == "dpkg" }); i >= 0 {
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
		return nil, fmt.Errorf("cannot read the rpm database: %s", ErrorSummary(stderr))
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

// names reports whether n names a package, in any version.
func (e *Ensurer) names(n Named, t Target) bool {
	if e.apt == nil {
		return n.Name == t.Name || n.Name == t.ID()
	}

	switch n.Name {
	case t.Name:
		// A bare name means the native architecture, but a removal covers all of them.
		native := e.native == "" || t.Arch == e.native || t.Arch == "all"
		return native || e.State == Absent
	case t.Name + ":" + t.Arch:
		return true
	case t.Name + ":" + e.native:
		return t.Arch == "all"
	}
	return false
}

// satisfies also compares the version. An rpm's epoch and release are optional.
func (e *Ensurer) satisfies(n Named, t Target) bool {
	switch {
	case !e.names(n, t):
		return false
	case n.Version == "":
		return true
	case e.apt != nil:
		return pkgversion.Deb(n.Version, t.Version) == 0
	case !strings.Contains(n.Version, ":"):
		t.Version = WithoutEpoch(t.Version)
	}
	// With the dashes, 1.2 matches 1.2-3 but not 1.20-3.
	return strings.HasPrefix(t.Version+"-", strings.TrimPrefix(n.Version, "0:")+"-")
}

func WithoutEpoch(version string) string {
	if _, rest, ok := strings.Cut(version, ":"); ok {
		return rest
	}
	return version
}

func (e *Ensurer) matching(n Named, packages []Package) (all []Package) {
	for _, p := range packages {
		if e.names(n, p.Target) {
			all = append(all, p)
		}
	}
	return all
}

// Unmet returns the packages that are not in the desired state, and what each needs.
func (e *Ensurer) Unmet(packages []Package) (unmet []Named, texts []string) {
	for _, n := range e.Packages {
		var text string
		have := e.matching(n, packages)
		i := slices.IndexFunc(have, func(p Package) bool { return e.satisfies(n, p.Target) })
		switch {
		case e.State == Absent && i >= 0:
			text = fmt.Sprintf("remove %s %s", have[i].ID(), have[i].Version)
		case e.State == Absent, i >= 0 && have[i].Broken == "":
			continue
		case i >= 0:
			text = fmt.Sprintf("configure %s %s", have[i].ID(), have[i].Version)
		case len(have) > 0:
			text = NewStep(have[0].ID(), have[0].Version, n.Version, e.compare).String()
		default:
			text = strings.TrimSpace("install " + n.Name + " " + n.Version)
		}
		unmet = append(unmet, n)
		texts = append(texts, text)
	}
	return unmet, texts
}

func (e *Ensurer) compare(a, b string) int {
	if e.apt != nil {
		return pkgversion.Deb(a, b)
	}
	return pkgversion.RPM(a, b)
}

// Ensure applies the Desired in a file, and prints an Ensured. It runs as a separate process,
// so that it outlives the agent. When ctx ends, it stops after the current transaction.
func Ensure(ctx context.Context, path string, stdout, stderr io.Writer) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var d Desired
	if err := json.Unmarshal(b, &d); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	socket := filepath.Join(filepath.Dir(path), socketFile)
	changes, err := ensure(ctx, &Tools{Log: stderr}, agentLink{peers: pkgshare.Dial(socket)}, d)
	result := Ensured{Changes: changes}
	if err != nil {
		result.Error = err.Error()
	}
	return json.NewEncoder(stdout).Encode(result)
}

// ensure returns the changes that the package database shows, or with Check the planned ones.
func ensure(ctx context.Context, t *Tools, agent agentLink, d Desired) (changes []string, err error) {
	e, err := NewEnsurer(t, d.goal())
	if err != nil {
		return nil, err
	}

	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return nil, err
	}
	release, err := awaitLock(ctx, d.Dir, d.Command, LockTime)
	if err != nil {
		return nil, err
	}
	defer release()

	// A worker knows how to refresh the package lists, from the repositories or a snapshot.
	w := &worker{tools: t, agent: agent, m: e.Manager(), o: Order{Snapshot: d.Snapshot}, r: new(Report)}
	changes, err = w.converge(ctx, e)
	if err != nil || ctx.Err() != nil {
		return changes, err
	}
	marks, err := e.MarkManual(ctx)
	return append(changes, marks...), err
}

// converge runs the transactions that the desired state needs. It uses the network only if it has to.
func (w *worker) converge(ctx context.Context, e *Ensurer) (changes []string, err error) {
	packages, err := e.Query(ctx)
	if err != nil {
		return nil, err
	}
	unmet, _ := e.Unmet(packages)
	if len(unmet) == 0 && e.State != Latest {
		return nil, nil
	}
	if w.o.Snapshot != nil && e.State == Latest {
		if why := w.o.Snapshot.Expired(now()); why != "" {
			return nil, errors.New(why)
		}
	}
	if e.State == Absent {
		return e.Change(ctx, Remove, unmet)
	}

	cleanup, err := w.usePeers()
	if err != nil {
		return nil, err
	}
	defer cleanup()

	via, _ := w.m.(*viaPeers)
	refreshErr := w.refresh(ctx)
	switch {
	case via != nil && refreshErr != nil:
		return nil, fmt.Errorf("cannot read the snapshot: %w", refreshErr)
	case via != nil:
		e.UseSnapshot(via.sharer.ViewTools(), via.Manager, via)
		fmt.Fprintln(w.tools.Log, "source:", w.o.Snapshot.Describe(now()))
	case refreshErr != nil:
		refreshErr = fmt.Errorf("cannot refresh the package sources: %w", refreshErr)
		if e.State == Latest {
			return nil, refreshErr
		}
		// One failing source need not prevent an installation from another.
		fmt.Fprintln(w.tools.Log, "warning:", refreshErr)
	}

	changes, err = e.Change(ctx, Add, unmet)
	if err != nil && refreshErr != nil {
		return changes, fmt.Errorf("%w; %w", err, refreshErr)
	}
	if err != nil || e.State != Latest {
		return changes, err
	}

	upgrades, err := e.Upgrade(ctx, packages)
	return append(changes, upgrades...), err
}

// Upgrade upgrades those of the named packages that are among packages.
func (e *Ensurer) Upgrade(ctx context.Context, packages []Package) (changes []string, err error) {
	installed := slices.DeleteFunc(slices.Clone(e.Packages), func(n Named) bool { return len(e.matching(n, packages)) == 0 })
	if e.apt == nil && len(installed) > 0 {
		installed, err = e.outdated(ctx, installed)
		if err != nil {
			return nil, err
		}
	}
	return e.Change(ctx, Upgrade, installed)
}

// outdated returns the named rpm packages that have an update. It fails if the update is held,
// because the package manager would skip it silently.
func (e *Ensurer) outdated(ctx context.Context, names []Named) (outdated []Named, err error) {
	f, err := e.m.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	if len(f.Problems) > 0 {
		return nil, errors.New(strings.Join(f.Problems, "; "))
	}

	for _, n := range names {
		holds := map[string]bool{}
		for _, p := range e.matching(n, f.Packages) {
			for _, u := range f.Updates[p.ID()] {
				holds[u.Hold] = true
			}
		}
		if holds[""] { // at least one update is installable
			outdated = append(outdated, n)
		} else if holds[HeldReason] {
			return nil, fmt.Errorf("cannot upgrade %s: the package is held, locked or excluded on this host", n)
		}
	}
	return outdated, nil
}

// Change plans, runs and verifies one transaction.
func (e *Ensurer) Change(ctx context.Context, action string, names []Named) (changes []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}

	var before []Package
	var plan []Step
	started := false
	// Plan before every attempt: the previous lock holder may have changed the packages.
	err = RetryWhileLocked(ctx, func() (err error) {
		before, err = e.m.Installed(ctx)
		if err != nil {
			return err
		}
		tx := &transaction{Ensurer: e, action: action, named: names, installed: before}
		plan, err = tx.plan(ctx)
		if err != nil || e.Check {
			return err
		}
		if len(plan) == 0 && !tx.repairs(plan) {
			return nil
		}
		started = true
		return tx.commit(ctx, plan)
	})
	if !started {
		if e.Check && err == nil {
			for _, s := range plan {
				changes = append(changes, s.String())
			}
		}
		return changes, err
	}

	// A failed or canceled transaction may have changed packages too.
	after, unread := e.m.Installed(context.WithoutCancel(ctx))
	if unread != nil {
		return nil, errors.Join(err, unread)
	}
	if err == nil {
		err = e.verify(plan, after)
	}
	return e.changes(before, after), err
}

// verify checks the installed packages against the desired state and the plan.
func (e *Ensurer) verify(plan []Step, installed []Package) error {
	if unmet, texts := e.Unmet(installed); len(unmet) > 0 {
		return fmt.Errorf("the package manager reported success but did not %s", Abbreviate(texts))
	}
	for _, s := range plan {
		shouldHave := s.To != ""
		if HasInstalled(installed, s.Target()) != shouldHave {
			return fmt.Errorf("the package manager reported success but did not %s", s)
		}
	}
	return nil
}

// changes describes the difference between two states of the package database.
func (e *Ensurer) changes(before, after []Package) (texts []string) {
	var gone, added []Target
	for _, p := range before {
		if !slices.ContainsFunc(after, func(q Package) bool { return q.Target == p.Target }) {
			gone = append(gone, p.Target)
		}
	}
	for _, p := range after {
		i := slices.IndexFunc(before, func(q Package) bool { return q.Target == p.Target })
		if i < 0 {
			added = append(added, p.Target)
		} else if before[i].Broken != "" && p.Broken == "" {
			texts = append(texts, fmt.Sprintf("configure %s %s", p.ID(), p.Version))
		}
	}

	for _, s := range StepsBetween(gone, added, e.compare) {
		texts = append(texts, s.String())
	}
	slices.Sort(texts)
	return texts
}
