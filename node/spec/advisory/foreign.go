package advisory

// A release's records cover only its own packages, so they have no findings for a package that is left
// over from an earlier release, or that comes from backports. This file recognizes such packages, so
// that their hosts are unknown instead of unaffected.
//
// A fleet imports only the releases that its hosts run. Each record therefore keeps the packages that
// the vendor lists only for earlier releases. The vendors of rpms publish a separate record for each
// release, but their packages name the release that they were built for.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
)

// Earlier is a package that a record lists for an earlier release, but not for its own.
type Earlier struct {
	Release    Release `json:"Release"`
	Name       string  `json:"Name"`
	Introduced string  `json:"Introduced,omitempty"`
	Fixed      string  `json:"Fixed,omitempty"`

	CVEs []string `json:"CVEs,omitempty"` // if the record has none; see Record.ForLater
}

// precedes reports whether r is an earlier release of the same distribution as other.
func (r Release) precedes(other Release) bool {
	id, version := r.cut()
	otherID, otherVersion := other.cut()
	return id == otherID && pkgversion.Deb(version, otherVersion) < 0
}

// addEarlier sets Earlier in the records that come from one OSV record.
func addEarlier(releases []Release, records map[Release]*Record) {
	for _, release := range releases {
		record := records[release]
		record.siblings = releases
		listed := map[string]bool{}
		for _, a := range record.Affected {
			for _, name := range a.Names {
				listed[name] = true
			}
		}

		for _, earlier := range releases {
			if earlier.precedes(release) {
				record.Earlier = append(record.Earlier, onlyIn(earlier, records[earlier], listed)...)
			}
		}
	}
}

// ForLater returns what a later release must know of r, a record of release, if the vendor's record
// omits the later one. Otherwise it returns nil.
//
// The result names no CVEs of its own, because the CVE would then count as listed for the later release.
func (r *Record) ForLater(release, later Release) *Record {
	omitted := r.siblings != nil && !slices.Contains(r.siblings, later)
	isTracker := trackerID.MatchString(r.ID) // a notice only repeats the tracker's records
	if !omitted || !isTracker || r.Withdrawn || !release.precedes(later) {
		return nil
	}

	earlier := onlyIn(release, r, nil)
	if len(earlier) == 0 {
		return nil
	}
	for i := range earlier {
		earlier[i].CVEs = r.CVEs
	}
	return &Record{ID: r.ID, Modified: r.Modified, Earlier: earlier}
}

// onlyIn returns the packages of an earlier release's record, except those that are listed.
func onlyIn(release Release, record *Record, listed map[string]bool) (all []Earlier) {
	// Without a fix, every version is in the range. Only Debian lists a package for all releases that
	// have it, so only there does a missing entry show that the later release has dropped the package.
	id, _ := release.cut()
	for _, a := range record.Affected {
		if a.Fixed == "" && id != "debian" {
			continue
		}
		for _, name := range a.Names {
			if !listed[name] && !release.namesKernel(name) { // the running kernel is checked by itself
				all = append(all, Earlier{Release: release, Name: name, Introduced: a.Introduced, Fixed: a.Fixed})
			}
		}
	}
	return all
}

// WhyLeftOver returns why a package may have a wanted CVE that the vendor lists only for an earlier
// release, or "".
func (d *Data) WhyLeftOver(p Package, wanted func(cve string) bool) string {
	name, version := d.Release.Key(p)
	for _, e := range d.earlier[name] {
		i := slices.IndexFunc(e.CVEs, wanted)
		if i < 0 || (e.Introduced != "" && d.Release.compare(version, e.Introduced) < 0) {
			continue
		}
		cve := e.CVEs[i]

		belowFix := e.Fixed != "" && d.Release.compare(version, e.Fixed) < 0
		dropped := e.Fixed == "" && len(d.byName[name]) == 0
		inOtherRecord := func() bool { return d.Lists(p, func(id string) bool { return id == cve }) }
		if dropped || (belowFix && !inOtherRecord()) {
			const why = "%.100s %.100s seems to be left over from %s, where it has %s: remove or replace it"
			return fmt.Sprintf(why, p.Name, p.Version, e.Release, cve)
		}
	}
	return ""
}

var (
	// enterpriseTag captures the 8 in "3.6.8-38.el8_9" and in "3.6.8-38.module+el8.5.0+12207".
	enterpriseTag = lazyregexp.New(`-.*[.+_]el([0-9]+)`)

	// enterpriseVendor matches the publishers of Red Hat Enterprise Linux and its rebuilds.
	enterpriseVendor = lazyregexp.New(`^(Red Hat|AlmaLinux|CloudLinux|Rocky|CentOS)`)
)

// WhyOldBuild returns why no record of an rpm release covers a package of the distribution, or "". Other
// publishers are exempt, because many offer one build for all releases.
func (r Release) WhyOldBuild(p Package, publisher string) string {
	// A release can ship the shim of the one before it, because each new build needs Microsoft's signature.
	if r.distribution().deb || strings.HasPrefix(p.Name, "shim-") {
		return ""
	}
	m := enterpriseTag.FindStringSubmatch(p.Version)
	_, major := r.cut()
	if m == nil || pkgversion.RPM(m[1], major) >= 0 || !enterpriseVendor.MatchString(publisher) {
		return ""
	}
	const why = "%.100s %.100s is left over from release %.10s, so the advisories for %s do not cover it: remove or replace it"
	return fmt.Sprintf(why, p.Name, p.Version, m[1], r)
}

// IsBackport reports whether a deb was rebuilt from a later release or in a PPA. Its version is then
// above the release's fixes, whether or not it includes them.
func (r Release) IsBackport(p Package) bool {
	isRebuilt := func(mark string) bool { return strings.Contains(p.Version, mark) }
	return r.distribution().deb && slices.ContainsFunc([]string{"~bpo", "~ppa", "+ppa"}, isRebuilt)
}
