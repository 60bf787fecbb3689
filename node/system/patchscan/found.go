package patchscan

import (
	"slices"
	"time"

	"fleet/node/spec/patchspec"
)

// Source is a package repository.
type Source struct {
	Names      []string // for the Repository filter; the first one is displayed
	Origin     string   // publisher, where fixes are known only by their source
	Classifies bool     // the repository marks its security updates
	Base       bool     // it offers the host's base system
	Release    bool     // definition.ReleaseRepository selects it
}

// Update is an available version that would replace an installed package: a newer one,
// or another package that obsoletes it.
type Update struct {
	patchspec.Target
	Sources []*Source
	Hold    string // why the host's configuration forbids it: patchspec.HeldReason or PinnedReason
}

// Fix records that a package version, and every later one, corrects an issue.
type Fix struct {
	Name, Version  string
	Classification string    // Security, Bugfix, Enhancement, ...
	Severity       string    // Critical, Important, Moderate or Medium, Low; empty if not published
	Origin         string    // if set, only later versions from this origin are known to have it
	IDs            []string  // the advisory, then its CVEs
	Released       time.Time // zero if not published
	Revised        time.Time // if set, the advisory was saved again then, and may have gained this version

	properties map[string][]string // Windows updates only, by filter key
}

// Found holds a host's installed packages and available updates. The lists need not be sorted.
type Found struct {
	Product  string                // the host's release, such as Debian12; set by the caller
	Compare  func(a, b string) int // orders versions as the package manager does
	Plain    string                // classification of updates without a fix, if any
	Packages []patchspec.Package   // as the package manager lists them
	Sources  []*Source             // all enabled ones
	Problems []string              // why sources are unreliable despite a successful refresh, with the remedy
	Notes    []string
	Like     *patchspec.Reference // the reference hosts whose versions to install, or nil; set by the caller

	Core []string // the installed packages by which a Base source is recognized, such as glibc

	Listed []patchspec.Target // the installed versions that a repository still has

	Stale *StaleSource // nil unless the source of security fixes looks abandoned

	Updates map[string][]Update // by package ID, including those that the host forbids

	// Fixes maps package ID to the fixes of that package, whether or not they are installed or
	// available, and of packages that obsolete it. Fixes of packages that are not installed may be
	// listed under their own ID, so that rejected advisories apply to new dependencies.
	Fixes map[string][]Fix

	OnRequest  []Update // newer versions that are installed only on request, such as backports
	Deferred   []string // by package ID, the packages whose phased update is among OnRequest
	standalone []*offer // Windows updates, installed or not; they belong to no package
}

// Newest returns the newest installed version of each package. Some, such as kernels, have several.
func (f *Found) Newest() (all []*patchspec.Package) {
	positions := map[string]int{} // in all, by package ID
	for i := range f.Packages {
		p := &f.Packages[i]
		position, seen := positions[p.ID()]
		if !seen {
			positions[p.ID()] = len(all)
			all = append(all, p)
		} else if f.Compare(p.Version, all[position].Version) > 0 {
			all[position] = p
		}
	}
	return all
}

// FixedBy returns the advisories and CVEs that a step fixes.
func (f *Found) FixedBy(s *patchspec.Step) (ids []string) {
	if s.To == "" { // a removal
		return nil
	}
	for _, x := range f.Fixes[s.Name] {
		if x.Name != s.Target().Name {
			continue // the fix of a package that obsoletes this one
		}
		fixedBefore := s.From != "" && f.Compare(x.Version, s.From) <= 0
		fixedAfter := f.Compare(x.Version, s.To) <= 0
		if fixedAfter && !fixedBefore {
			ids = append(ids, x.IDs...)
		}
	}
	return ids
}

// AddReplacementFixes gives each package the missing fixes of the packages that obsolete it. If
// foo2 replaces foo, an advisory may name only foo2, but a host that still has foo needs it too.
// installed has the host's packages by name.
func (f *Found) AddReplacementFixes(installed map[string][]*patchspec.Package) {
	for _, p := range f.Newest() {
		seen := map[string]bool{} // a replacement can be offered in several versions
		for _, update := range f.Updates[p.ID()] {
			isReplacement := update.Name != p.Name
			if !isReplacement || seen[update.ID()] {
				continue
			}
			seen[update.ID()] = true

			for _, fix := range f.Fixes[update.ID()] {
				isOwnFix := fix.Name == update.Name // not one that the replacement has itself been given
				if isOwnFix && !f.anyHasFix(installed[update.Name], fix) {
					f.Fixes[p.ID()] = append(f.Fixes[p.ID()], fix)
				}
			}
		}
	}
}

// anyHasFix reports whether one of a package's installed versions contains a fix.
func (f *Found) anyHasFix(versions []*patchspec.Package, fix Fix) bool {
	return slices.ContainsFunc(versions, func(p *patchspec.Package) bool { return f.Compare(p.Version, fix.Version) >= 0 })
}
