package advisory

// A vendor's record has entries (Affected), each with a range of vulnerable versions. Several
// entries can cover the same package and CVE, and this file picks the one to report. They differ in:
//
//   - Stream. An rpm distribution can ship parallel versions of a module, such as nodejs:18 and
//     nodejs:20. A fix in one stream does not apply to another.
//   - Build. A vendor can maintain several builds of one source package, each with its own fixes.
//     For example, Rocky Linux has a standard kernel and a rebuild of it for clouds.
//   - Channel. Extra repositories, such as those of Ubuntu Pro, have their own fixes.
//   - Origin. A tracker record describes one CVE. A notice describes one update, which can fix
//     several CVEs in several packages.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Finding is a CVE that affects a package.
type Finding struct {
	CVE, Severity string
	Status        fleet.ExposureStatus
	Fixed         string // the version of the source package, unless the vendor lists binary packages
	Advisory      string
}

// Effort returns the number of pairs of a CVE and a version range that Match examines for a package.
func (d *Data) Effort(p Package) int {
	name, _ := d.Release.Key(p)
	return d.effort[name] + len(d.earlier[name])
}

// Lists reports whether any record names the package, for a CVE for which wanted returns true.
func (d *Data) Lists(p Package, wanted func(cve string) bool) bool {
	name, _ := d.Release.Key(p)
	for _, a := range d.byName[name] {
		if slices.ContainsFunc(a.CVEs, wanted) {
			return true
		}
	}
	return false
}

// OnlyOtherStreams reports whether a CVE is fixed in a package of this name, but not in its module
// stream. The stream may be unaffected, or no longer maintained.
func (d *Data) OnlyOtherStreams(p Package, cve string) (other bool) {
	if d.Release.distribution().deb {
		return false // only rpm distributions have streams
	}

	name, version := d.Release.Key(p)
	isCVE := func(id string) bool { return strings.EqualFold(id, cve) }
	for _, a := range d.byName[name] {
		if !slices.ContainsFunc(a.CVEs, isCVE) {
			continue
		}
		if a.fitsModule(p, version) {
			return false
		}
		other = true
	}
	return other
}

// Match returns the CVEs that affect a package on a host with the given channels. It considers
// only the CVEs for which wanted returns true.
func (d *Data) Match(p Package, channels []string, wanted func(cve string) bool) (all []Finding) {
	name, version := d.Release.Key(p)
	deb := d.Release.distribution().deb
	candidates := map[string][]*Affected{}
	for _, a := range d.byName[name] {
		for _, cve := range a.CVEs {
			if wanted(cve) && (deb || a.fitsModule(p, version)) {
				candidates[cve] = append(candidates[cve], a)
			}
		}
	}

	// An rpm version starts with an epoch, as in "1:3.0", but rpm does not record the epoch of the
	// source package. If the source has another version than the installed package, it may also
	// have another epoch, so the comparison must ignore epochs.
	noEpoch := !deb && version != p.Version
	m := matcher{release: d.Release, installed: p, channels: channels, compare: d.Release.comparer(version, noEpoch)}
	for cve, entries := range candidates {
		a, status := m.findAffectingEntry(entries)
		if a == nil {
			continue
		}

		ratedBy := cmp.Or(d.byCVE[cve], a.record) // prefer the CVE's own record to that of an update
		finding := Finding{
			CVE:      cve,
			Severity: ratedBy.Severity,
			Status:   status,
			Fixed:    a.Fixed,
			Advisory: a.record.ID,
		}

		// The package may be affected, but it cannot be updated to the fix of another build.
		if a.fixesOtherBuild(p) {
			finding.Status = fleet.ExposureUnknown
			finding.Fixed = ""
		}
		all = append(all, finding)
	}

	slices.SortFunc(all, func(a, b Finding) int { return strings.Compare(a.CVE, b.CVE) })
	return all
}

// comparer returns a function that compares version with the bound of a range. It caches its
// results, because the CVEs of one update share their bounds.
func (r Release) comparer(version string, noEpoch bool) func(bound string) int {
	cache := map[string]int{}
	return func(bound string) int {
		order, known := cache[bound]
		if known {
			return order
		}

		if noEpoch {
			order = r.compare(withoutEpoch(version), withoutEpoch(bound))
		} else {
			order = r.compare(version, bound)
		}
		cache[bound] = order
		return order
	}
}

// matcher decides for one version of a package.
type matcher struct {
	release   Release
	installed Package
	channels  []string
	compare   func(bound string) int // compares the package with a version; if nil, it is in every range
}

// contains reports whether the package's version may be in the range of an entry.
func (m *matcher) contains(a *Affected) bool {
	if m.compare == nil {
		return true
	}

	// If the entry fixes a rebuild that this package is not, its version has an extra suffix such as
	// ".cloud.1.0". Compare with the standard version that it was rebuilt from.
	if stock, foreign := a.foreignRebuild(m.installed); foreign {
		return m.compare(stock) < 0
	}

	switch {
	case a.omitted != nil && a.omitted.nextFix != "":
		// The record omits this package, so its fixed version is unknown. Updates are cumulative,
		// so the version in the stream's next complete record certainly has the fix.
		return m.compare(a.omitted.nextFix) < 0
	case a.Unreadable:
		return true // the range is malformed or unknown, so no version can be ruled out
	case a.Introduced != "" && m.compare(a.Introduced) < 0:
		return false
	case a.Fixed != "" && m.compare(a.Fixed) >= 0:
		return false
	}
	return a.Last == "" || m.compare(a.Last) <= 0
}

func inChannels(entries []*Affected, channels ...string) (some []*Affected) {
	for _, a := range entries {
		if slices.Contains(channels, a.Channel) {
			some = append(some, a)
		}
	}
	return some
}

// applicableEntries returns the entries that apply to the host, and those that a subscription would add.
func (m *matcher) applicableEntries(entries []*Affected) (applying, paid []*Affected) {
	general := inChannels(entries, "") // the release's own entries have no channel
	own := inChannels(entries, m.channels...)
	if len(own) == 0 {
		return general, inChannels(entries, subscription)
	}

	// The entries of the host's own channels replace the release's, unless none of them has a fix.
	if slices.ContainsFunc(own, func(a *Affected) bool { return a.Fixed != "" }) {
		return own, nil
	}
	return append(own, general...), nil
}

// findAffectingEntry returns the entry by which one CVE affects the package, or nil.
func (m *matcher) findAffectingEntry(entries []*Affected) (*Affected, fleet.ExposureStatus) {
	applying, paid := m.applicableEntries(entries)

	entry := m.entryWithHighestFix(applying)

	// Look at a subscription's entries only if the host's own offer no fix. If the host has entries and
	// none contains its version, it is not affected, and needs no subscription.
	unfixed := entry != nil && entry.Fixed == ""
	noFreeFix := len(applying) == 0 || unfixed
	if len(paid) > 0 && noFreeFix {
		entry = m.entryWithHighestFix(paid)
		if entry != nil && entry.Fixed != "" {
			return entry, fleet.NeedsSubscription
		}
	}

	switch {
	case entry == nil:
		return nil, ""
	case entry.Unreadable:
		return entry, fleet.ExposureUnknown
	case entry.Fixed == "":
		return entry, fleet.NoFixYet
	}
	return entry, fleet.FixAvailable
}

// clearedByTracker reports whether the vendor's tracker has readable entries for the CVE, and none
// of them contains the package.
func (m *matcher) clearedByTracker(entries []*Affected) bool {
	tracked := false
	for _, a := range entries {
		if !a.tracker || a.Unreadable {
			continue
		}
		if m.contains(a) {
			return false
		}
		tracked = true
	}
	return tracked
}

// entryWithHighestFix returns the entry that contains the package and has the highest fixed version, or nil.
func (m *matcher) entryWithHighestFix(entries []*Affected) (highest *Affected) {
	// The notice of an update can list CVEs that concern only its other packages. The tracker has a
	// record for each CVE, so it overrules the notice.
	if m.clearedByTracker(entries) {
		return nil
	}

	entries = preferOwnBuild(entries, m.installed)

	// An unreadable entry contains every version, so it counts only if there is nothing better.
	anyReadable := slices.ContainsFunc(entries, func(a *Affected) bool { return !a.Unreadable })
	for _, a := range entries {
		if a.Unreadable && anyReadable {
			continue
		}
		if m.contains(a) && m.outranks(a, highest) {
			highest = a
		}
	}
	return highest
}

// outranks reports whether a should be reported instead of other, which can be nil. Any fix beats
// none, and a higher fixed version beats a lower one. In a tie, a tracker record gives way, so that
// the finding names the notice of the update.
func (m *matcher) outranks(a, other *Affected) bool {
	switch {
	case other == nil:
		return true
	case other.Fixed == "" && a.Fixed != "":
		return true
	case a.Fixed == other.Fixed && other.tracker:
		return true
	}
	return a.Fixed != "" && m.release.compare(a.Fixed, other.Fixed) > 0
}
