package pkgexport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/textlist"
	"fleet/node/spec/definition"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
)

// Export is one run of an export, which downloads a snapshot of the updates that other hosts need.
//
// The Request groups those hosts into systems, which share their package sources. Within a system,
// hosts with the same installed packages are one "kind". For each system, Run sets up this machine's
// package manager as an imitation, asks it what each kind of host would install, and downloads that.
type Export struct {
	exportspec.ExportOptions
	Request *exportspec.Request

	// Has reports whether a file need not be saved. Save takes a file from a temporary path.
	Has  func(fileset.File) bool
	Save func(f fileset.File, path string) error

	Progress func(text string)
	Notes    []string // warnings for the user

	// Incomplete is set if some hosts cannot get all of their updates from the snapshot. Notes has the reasons.
	Incomplete bool

	// Gaps are short warnings for those who import the result. Unlike Notes, they have no URLs or
	// tool output, which could reveal this machine's mirrors and proxies.
	Gaps []string

	Root string // of this machine's configuration; empty for "/"

	own     *ownRepositories
	dir     string                           // temporary working directory
	entries map[fileset.File][]fileset.Entry // the snapshot so far; a file can have several names
	indexes map[string]fileset.File          // the content of each index, by name

	byChecksum map[pkgmanager.Checksum]fileset.File // the packages so far whose index has no SHA-256

	// These could not be downloaded, and are left out.
	badLists    []exportspec.AptList
	badPackages []patchspec.Target

	// added has the extra packages that the user named in Add. The value is why the package cannot
	// be installed, or nil once some host can install it.
	added map[patchspec.Named]error
}

// imitation is this machine's package manager, set up as that of a HostSystem.
type imitation interface {
	// Become takes on the installed packages of one host.
	Become(packages []string) (pkgmanager.Manager, error)

	// Closure returns what installing some versions and some named packages would install.
	Closure(
		ctx context.Context, installed []patchspec.Package, versions []patchspec.Target, names []patchspec.Named,
	) ([]patchspec.Step, error)

	// NamedVersions returns the versions that n stands for, even if the host has them or later ones.
	NamedVersions(ctx context.Context, installed []patchspec.Package, n patchspec.Named) ([]patchspec.Target, error)

	Locate(ctx context.Context, wanted map[patchspec.Target]bool) ([]pkgmanager.Location, error)
	Download(ctx context.Context, versions []patchspec.Target, dir string) error
}

// Run returns the files of the snapshot.
func (x *Export) Run(ctx context.Context) (files []fileset.Entry, err error) {
	x.entries = map[fileset.File][]fileset.Entry{}
	x.indexes = map[string]fileset.File{}
	x.byChecksum = map[pkgmanager.Checksum]fileset.File{}
	x.added = map[patchspec.Named]error{}
	if err := x.readOptions(); err != nil {
		return nil, err
	}

	for _, s := range x.Request.Systems {
		x.chooseAmazonRelease(&s.Sources)
	}

	x.own = readOwnRepositories(ctx, x.Root)
	if err := x.checkOrigins(); err != nil {
		return nil, err
	}

	x.dir, err = os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "fleet-export-")
	if err != nil {
		return nil, err
	}
	defer rmtree.All(x.dir) //nolint:errcheck // it is temporary
	if err := x.updateAptLists(ctx); err != nil {
		return nil, err
	}

	// Choose for all systems first, so that a bad request fails before any package is downloaded.
	chosen := make([]*choice, len(x.Request.Systems))
	for i, s := range x.Request.Systems {
		chosen[i], err = x.selectSystemPackages(ctx, s, filepath.Join(x.dir, fmt.Sprint(i)))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Product(), err)
		}
	}
	if x.Incomplete && len(x.indexes) == 0 {
		return nil, withRepositoryHint(errors.New("no repository could be read"))
	}
	for n, err := range x.added {
		if err != nil {
			return nil, fleet.Errorf(fleet.NotFound, "cannot add %s for any host: %v", n, err)
		}
	}

	for i, c := range chosen {
		if err := x.fetch(ctx, c.imitation, c.product, c.wanted, c.optional); err != nil {
			return nil, fmt.Errorf("%s: %w", c.product, err)
		}
		if err := x.checkPackageSigners(ctx, &x.Request.Systems[i].Sources, c.imitation, c.wanted); err != nil {
			return nil, err
		}
	}
	for _, entries := range x.entries {
		files = append(files, entries...)
	}
	return files, nil
}

// readOptions rejects options that would have no effect. It also enters the packages of x.Add in
// x.added, each with an error that stays until the package has been tried.
func (x *Export) readOptions() error {
	var urls, ids []string
	for _, s := range x.Request.Systems {
		urls = append(urls, s.URLs()...)
		for _, repo := range s.Repositories {
			ids = append(ids, repo.ID)
		}
	}

	for _, entry := range slices.Concat(x.Skip, slices.Collect(maps.Keys(x.Mirrors))) {
		matchesURL := slices.ContainsFunc(urls, func(url string) bool { return snapshot.HasURLPrefix(url, entry) })
		if !matchesURL && !slices.Contains(ids, entry) {
			return fleet.Errorf(fleet.Invalid, "no host has the repository %.200s", exportspec.WithoutUser(entry)).
				WithHint("they have: %s", strings.Join(textlist.Union(urls, ids), ", "))
		}
	}

	if len(x.Add) == 0 {
		return nil
	}
	names, err := patchspec.ParseNames(patchspec.Present, x.Add)
	if err != nil {
		return err
	}
	for _, n := range names {
		x.added[n] = errors.New("no system has it")
	}
	return nil
}

// downloadURL returns where to download a repository, and whether the user chose that. The keys of
// x.Mirrors are repository IDs or URL prefixes: with http://a=http://b, http://a/debian becomes
// http://b/debian.
func (x *Export) downloadURL(id, url string) (string, bool) {
	if to := x.Mirrors[id]; to != "" {
		return to, true
	}
	for _, from := range slices.Backward(slices.Sorted(maps.Keys(x.Mirrors))) { // longer prefixes first
		if snapshot.HasURLPrefix(url, from) {
			rest := url[len(strings.TrimRight(from, "/")):]
			return strings.TrimRight(x.Mirrors[from], "/") + rest, true
		}
	}
	return url, false
}

func (x *Export) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(x.Notes, text) {
		x.Notes = append(x.Notes, text)
	}
}

// withRepositoryHint adds the remedies to an error about a repository.
func withRepositoryHint(err error) error {
	return fleet.Errorf(fleet.Conflict, "cannot download the indexes: %s", exportspec.WithoutUser(err.Error())).
		WithHint("for a repository that this machine cannot use, add --mirror URL=OTHER_URL, or leave it out with --skip URL")
}

// choice is the versions to download for a system.
type choice struct {
	imitation
	product          string
	wanted, optional map[patchspec.Target]bool
}

// selectSystemPackages scans each kind of host of a system, in an imitation below root.
func (x *Export) selectSystemPackages(ctx context.Context, s *exportspec.HostSystem, root string) (_ *choice, err error) {
	var im imitation
	if len(s.Lists) > 0 {
		im, err = x.imitateApt(ctx, &s.Sources, root)
	} else {
		im, err = x.imitateDnf(ctx, &s.Sources, root)
	}
	if err != nil {
		return nil, err
	}
	baselines, err := x.baselines(&s.Sources)
	if err != nil {
		return nil, err
	}

	wanted := map[patchspec.Target]bool{}
	optional := map[patchspec.Target]bool{} // the installed versions that an undo would restore

	// Each bitmap selects the installed packages of one kind of host.
	for i, bitmap := range s.Hosts {
		x.Progress(fmt.Sprintf("%s: choosing packages for %d of %d kinds of hosts", s.Product(), i+1, len(s.Hosts)))
		m, err := im.Become(s.PackagesOf(bitmap))
		if err != nil {
			return nil, err
		}
		f, err := m.Inspect(ctx)
		if err != nil {
			return nil, err
		}

		if f.Stale != nil {
			x.note("%s: %v; the snapshot's age limit counts from that date", s.Product(), f.Stale)
			x.addGap("%s: the mirror looked stale, so for these hosts the age limit counts from %s",
				s.Product(), f.Stale.Published.UTC().Format(time.DateOnly))
		}

		f.Product = s.Product()
		if err := x.addWantedVersions(ctx, im, f, baselines, wanted); err != nil {
			return nil, err
		}
		for _, t := range replacedVersions(f, wanted) {
			optional[t] = true
		}
	}
	return &choice{imitation: im, product: s.Product(), wanted: wanted, optional: optional}, nil
}

// baselines returns those that the hosts of a system may use.
func (x *Export) baselines(s *exportspec.Sources) (all []*definition.Baseline, _ error) {
	system, _ := patchspec.OSRelease(s.Release).System()
	contents := slices.Clone(x.Request.Baselines)
	for _, name := range definition.PredefinedBaselines() {
		content, _ := definition.PredefinedBaseline(name)
		contents = append(contents, content)
	}

	for _, content := range contents {
		b, err := definition.ParseBaseline(content)
		if err != nil {
			return nil, fmt.Errorf("a baseline of the request: %w", err)
		}
		if b.OperatingSystem == system {
			all = append(all, b)
		}
	}
	return all, nil
}

// lookAhead is for how many days an export predicts the choices of a baseline with a delay.
const lookAhead = 100

// installableVersionSets returns the sets of versions that a host may install: the newest, and those that each
// baseline approves today and on later days.
func installableVersionSets(f *patchscan.Found, baselines []*definition.Baseline, today time.Time) (all [][]patchspec.Target) {
	addDistinct := func(versions []patchspec.Target) {
		known := slices.ContainsFunc(all, func(other []patchspec.Target) bool { return slices.Equal(other, versions) })
		if len(versions) > 0 && !known {
			all = append(all, versions)
		}
	}

	// Naming every package selects the newest versions, without any rule of a baseline.
	everyPackage := []string{"*"}
	var newest patchspec.Report
	f.Decide(&newest, new(definition.Baseline), everyPackage, patchscan.FirstSeen{}, today)
	addDistinct(wantedVersions(&newest))

	// A rule with a delay approves further versions each day, until the delay has passed.
	for _, b := range baselines {
		delay := 0
		for _, rule := range b.Rules {
			delay = max(delay, rule.AfterDays)
		}
		seen := patchscan.FirstSeen{} // shared by all days, so that versions without a date age too
		for day := range min(delay, lookAhead) + 1 {
			var approved patchspec.Report
			f.Decide(&approved, b, nil, seen, today.AddDate(0, 0, day))
			addDistinct(wantedVersions(&approved))
		}
	}
	return all
}

// wantedVersions returns the versions that a report selects for installation.
func wantedVersions(r *patchspec.Report) (versions []patchspec.Target) {
	for _, p := range r.Patches {
		if p.Wanted {
			versions = append(versions, p.Target())
		}
	}
	return versions
}

// A resolver collects the versions that installations on one kind of host would need.
type resolver struct {
	manager imitation
	host    *patchscan.Found
	wanted  map[patchspec.Target]bool // receives the versions
	note    func(format string, args ...any)
}

// add collects what installing some versions and named packages would install.
func (r *resolver) add(ctx context.Context, versions []patchspec.Target, names ...patchspec.Named) error {
	steps, err := r.manager.Closure(ctx, r.host.Packages, versions, names)
	if err != nil {
		return err
	}
	for _, s := range steps {
		if s.To != "" { // not a removal
			r.wanted[s.Target()] = true
		}
	}
	return nil
}

// addOrBisect is like add, but bisects after a failure, so that one conflict does not hide the
// dependencies of the rest. It stops silently if ctx ends.
func (r *resolver) addOrBisect(ctx context.Context, versions []patchspec.Target) {
	err := r.add(ctx, versions)
	if err == nil || ctx.Err() != nil {
		return
	}
	if len(versions) == 1 {
		r.note("%s: some hosts cannot install %s: %v", r.host.Product, versions[0].Line(), err)
		return
	}

	half := len(versions) / 2
	r.addOrBisect(ctx, versions[:half])
	r.addOrBisect(ctx, versions[half:])
}

// addWantedVersions adds to wanted what one host may install.
func (x *Export) addWantedVersions(
	ctx context.Context, im imitation, f *patchscan.Found, baselines []*definition.Baseline, wanted map[patchspec.Target]bool,
) error {
	dependencies := &resolver{manager: im, host: f, wanted: wanted, note: x.note}

	// The sets overlap, so run the package manager only for a set that has a new version.
	resolved := map[patchspec.Target]bool{}
	for _, versions := range installableVersionSets(f, baselines, now()) {
		if slices.ContainsFunc(versions, func(t patchspec.Target) bool { return !resolved[t] }) {
			dependencies.addOrBisect(ctx, versions)
		}
		for _, t := range versions {
			wanted[t] = true
			resolved[t] = true
		}
	}

	// An added package is an error only if no host can install it.
	for n, failure := range x.added {
		installableElsewhere := failure == nil
		err := dependencies.addNamed(ctx, n, slices.Collect(maps.Keys(x.added)))
		if ctx.Err() != nil {
			break
		}
		if err == nil {
			x.added[n] = nil
			continue
		}

		x.note("%s: some hosts cannot install %s: %v", f.Product, n, err)
		if !installableElsewhere {
			x.added[n] = err
		}
	}
	return context.Cause(ctx)
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }
