package pkgexport

// This file chooses the package versions to download for hosts in an air-gapped network. A "system"
// is a group of hosts with the same package sources. Within it, hosts with the same installed
// packages are one "kind".
//
// This machine's package manager is set up in a temporary directory to imitate each kind of host in
// turn. The export cannot know which patch baseline a host will use, or on which day. It therefore
// takes the versions that any baseline would approve, and has the manager add their dependencies.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
	"fleet/node/system/pkgmanager"
)

// imitation is this machine's package manager, set up as that of a HostSystem.
type imitation interface {
	// Become takes on the installed packages of one host.
	Become(packages []string) (pkgmanager.Manager, error)

	// Closure returns what installing some versions and some named packages would install.
	Closure(
		ctx context.Context, installed []patchspec.Package, versions []patchspec.Target, names []patchspec.Named,
	) ([]patchspec.Step, error)

	// NamedVersions returns the versions that n selects, even if the host has them or later ones.
	NamedVersions(ctx context.Context, installed []patchspec.Package, n patchspec.Named) ([]patchspec.Target, error)

	Locate(ctx context.Context, wanted map[patchspec.Target]bool) ([]pkgmanager.Location, error)
	Download(ctx context.Context, versions []patchspec.Target, dir string) error
}

// choice is the versions to download for a system.
type choice struct {
	imitation
	product  string                    // such as Debian12
	wanted   map[patchspec.Target]bool // the updates and their dependencies
	needed   map[patchspec.Target]bool // the part of wanted that a host may install; see rejected.go
	optional map[patchspec.Target]bool // the installed versions that an undo would restore
}

func newChoice(im imitation, product string) *choice {
	return &choice{
		imitation: im,
		product:   product,
		wanted:    map[patchspec.Target]bool{},
		needed:    map[patchspec.Target]bool{},
		optional:  map[patchspec.Target]bool{},
	}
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

	// Each bitmap selects the installed packages of one kind of host.
	c := newChoice(im, s.Product())
	for i, bitmap := range s.Hosts {
		x.Progress(fmt.Sprintf("%s: choosing packages for %d of %d kinds of hosts", s.Product(), i+1, len(s.Hosts)))
		host, err := x.scanImitatedHost(ctx, im, s.Product(), s.PackagesOf(bitmap))
		if err != nil {
			return nil, err
		}
		if err := x.addWantedVersions(ctx, c, host, baselines); err != nil {
			return nil, err
		}
		for _, t := range replacedVersions(host, c.wanted) {
			c.optional[t] = true
		}
	}
	return c, nil
}

// scanImitatedHost finds the updates for a host with these packages, and warns of a stale mirror.
func (x *Export) scanImitatedHost(ctx context.Context, im imitation, product string, packages []string) (*patchscan.Found, error) {
	manager, err := im.Become(packages)
	if err != nil {
		return nil, err
	}
	host, err := manager.Inspect(ctx)
	if err != nil {
		return nil, err
	}
	host.Product = product

	if host.Stale != nil {
		x.note("%s: %v; the snapshot's age limit counts from that date", product, host.Stale)
		x.addGap("%s: the mirror looked stale, so for these hosts the age limit counts from %s",
			product, host.Stale.Published.UTC().Format(time.DateOnly))
	}
	return host, nil
}

// baselines returns those that the hosts of a system may use.
func (x *Export) baselines(s *exportspec.Sources) (systemBaselines, error) {
	var contents []json.RawMessage
	for _, name := range definition.PredefinedBaselines() {
		if definition.OptionalBaseline(name) {
			continue // few hosts use it, and it would enlarge every bundle; a stored copy is in the request
		}
		content, _ := definition.PredefinedBaseline(name)
		contents = append(contents, content)
	}

	system, _ := patchspec.OSRelease(s.Release).System()
	stored, storedErr := parseBaselines(x.Request.Baselines, system)
	predefined, predefinedErr := parseBaselines(contents, system)
	return systemBaselines{stored: stored, predefined: predefined}, cmp.Or(storedErr, predefinedErr)
}

// parseBaselines returns those of some baselines that are for an operating system.
func parseBaselines(contents []json.RawMessage, system string) (all []*definition.Baseline, _ error) {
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

// addSets collects some sets of versions, and their dependencies.
func (r *resolver) addSets(ctx context.Context, sets [][]patchspec.Target) {
	// The sets overlap, so run the package manager only for a set that has a new version.
	resolved := map[patchspec.Target]bool{}
	for _, versions := range sets {
		if slices.ContainsFunc(versions, func(t patchspec.Target) bool { return !resolved[t] }) {
			r.addOrBisect(ctx, versions)
		}
		for _, t := range versions {
			r.wanted[t] = true
			resolved[t] = true
		}
	}
}

// addWantedVersions adds to c what one host may install.
func (x *Export) addWantedVersions(ctx context.Context, c *choice, f *patchscan.Found, baselines systemBaselines) error {
	sets := installableVersionSets(f, baselines.all(), now())
	accepted := baselines.withoutRejected(f, sets)

	needed := &resolver{manager: c.imitation, host: f, wanted: c.needed, note: x.note}
	needed.addSets(ctx, accepted)
	x.resolveAddedPackages(ctx, needed)
	maps.Copy(c.wanted, c.needed)

	if !slices.EqualFunc(sets, accepted, slices.Equal) { // some are rejected
		wanted := &resolver{manager: c.imitation, host: f, wanted: c.wanted, note: x.note}
		wanted.addSets(ctx, sets)
	}
	return context.Cause(ctx)
}

// resolveAddedPackages tries the extra packages that the user has named on one kind of host. Such a
// package is an error only if no host can install it, so a success clears its error in x.added
// permanently. It stops silently if ctx ends.
func (x *Export) resolveAddedPackages(ctx context.Context, dependencies *resolver) {
	for n, failure := range x.added {
		installableElsewhere := failure == nil
		err := dependencies.addNamed(ctx, n, slices.Collect(maps.Keys(x.added)))
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			x.added[n] = nil
			continue
		}

		x.note("%s: some hosts cannot install %s: %v", dependencies.host.Product, n, err)
		if !installableElsewhere {
			x.added[n] = err
		}
	}
}
