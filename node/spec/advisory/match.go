package advisory

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// Package is an installed package, as the inventory describes it.
type Package struct {
	Name, Version         string // the version includes the epoch and release
	Source, SourceVersion string
	Module                string // nodejs:20
	BuiltUsing            string // "linux (= 6.1.76-1)", for a package that only adds a signature
}

// Finding is a CVE that affects a package.
type Finding struct {
	CVE, Severity string
	Status        fleet.ExposureStatus
	Fixed         string // the version of the source package, unless the vendor lists binary packages
	Advisory      string
}

var (
	builtUsing    = lazyregexp.New(`^(\S+) \(= ([^)]+)\)`)
	kernelWrapper = lazyregexp.New(`^linux-(?:signed|meta)(.*?)(?:-(?:amd64|arm64|i386))?$`)
)

// Upstream returns the source package that a package's code comes from, and its version.
func (p Package) Upstream() (source, version string) {
	if m := builtUsing.FindStringSubmatch(p.BuiltUsing); m != nil {
		return m[1], m[2]
	} else if m := kernelWrapper.FindStringSubmatch(p.Source); m != nil {
		return "linux" + m[1], p.Version
	}
	return p.Source, p.SourceVersion
}

// Key returns the name and version by which a release's records refer to a package.
func (r Release) Key(p Package) (name, version string) {
	if r.distribution().byBinary {
		return p.Name, p.Version
	}
	return p.Upstream()
}

func withoutEpoch(version string) string { return version[strings.IndexByte(version, ':')+1:] }

func upstreamVersion(version string) string {
	upstream, _, _ := strings.Cut(withoutEpoch(version), "-")
	return upstream
}

// Effort returns the number of pairs of a CVE and a version range that Match examines for a package.
func (d *Data) Effort(p Package) int {
	name, _ := d.Release.Key(p)
	return d.effort[name]
}

// Lists reports whether any record that only accepts names a package.
func (d *Data) Lists(p Package, only func(cve string) bool) bool {
	name, _ := d.Release.Key(p)
	return slices.ContainsFunc(d.byName[name], func(a *Affected) bool { return slices.ContainsFunc(a.CVEs, only) })
}

// OnlyOtherStreams reports whether a CVE is fixed in a package of this name, but not in its module
// stream. The stream may be unaffected, or no longer maintained.
func (d *Data) OnlyOtherStreams(p Package, cve string) (other bool) {
	name, version := d.Release.Key(p)
	for _, a := range d.byName[name] {
		if !d.Release.distribution().deb && slices.ContainsFunc(a.CVEs, func(id string) bool { return strings.EqualFold(id, cve) }) {
			if a.fitsModule(p, version) {
				return false
			}
			other = true
		}
	}
	return other
}

// Match returns the CVEs that affect a package on a host with some channels, among those that
// only accepts.
func (d *Data) Match(p Package, channels []string, only func(cve string) bool) (all []Finding) {
	name, version := d.Release.Key(p)
	candidates, deb := map[string][]*Affected{}, d.Release.distribution().deb
	for _, a := range d.byName[name] {
		for _, cve := range a.CVEs {
			if only(cve) && (deb || a.fitsModule(p, version)) {
				candidates[cve] = append(candidates[cve], a)
			}
		}
	}
	// rpm does not record the epoch of the source, and a subpackage with its own version has its own epoch.
	noEpoch, order := !deb && version != p.Version, map[string]int{}
	m := matcher{d.Release, channels, func(bound string) int {
		c, known := order[bound]
		if known {
			return c
		} else if noEpoch {
			c = d.Release.compare(withoutEpoch(version), withoutEpoch(bound))
		} else {
			c = d.Release.compare(version, bound)
		}
		order[bound] = c
		return c
	}}
	for cve, entries := range candidates {
		if a, status := m.decide(entries); a != nil {
			all = append(all, Finding{cve, cmp.Or(d.byCVE[cve], a.record).Severity, status, a.Fixed, a.record.ID})
		}
	}
	slices.SortFunc(all, func(a, b Finding) int { return strings.Compare(a.CVE, b.CVE) })
	return all
}

var numberedStream = lazyregexp.New(`:[0-9]`)

func isModular(version string) bool {
	return strings.Contains(version, ".module_el") || strings.Contains(version, ".module+el")
}

// fitsModule reports whether an entry is for the module stream of a package. Only a record's
// summary names the stream, and some do not.
func (a *Affected) fitsModule(p Package, version string) bool {
	if a.Fixed == "" {
		return true
	}
	installed, fixed := upstreamVersion(version), upstreamVersion(a.Fixed)
	switch {
	case p.Module == "" && !isModular(version):
		// Some packages were moved into a module such as virt:rhel. A numbered stream is an alternative instead.
		return !isModular(a.Fixed) || installed == fixed && !slices.ContainsFunc(a.record.Streams, numberedStream.MatchString)
	case !isModular(a.Fixed):
		return false
	case p.Module != "" && len(a.record.Streams) > 0:
		return slices.Contains(a.record.Streams, p.Module)
	}
	_, series, _ := strings.Cut(p.Module, ":")
	if !strings.HasPrefix(installed+".", series+".") {
		series, _, _ = strings.Cut(installed, ".")
	}
	return strings.HasPrefix(fixed+".", series+".")
}

// matcher decides for one version of a package.
type matcher struct {
	release  Release
	channels []string
	compare  func(bound string) int // compares the package with a version; if nil, it is in every range
}

func (m *matcher) contains(a *Affected) bool {
	return a.Unreadable || m.compare == nil || (a.Introduced == "" || m.compare(a.Introduced) >= 0) &&
		(a.Fixed == "" || m.compare(a.Fixed) < 0) && (a.Last == "" || m.compare(a.Last) <= 0)
}

// decide returns the entry by which one CVE affects the package, or nil.
func (m *matcher) decide(entries []*Affected) (*Affected, fleet.ExposureStatus) {
	in := func(channels ...string) (some []*Affected) {
		for _, a := range entries {
			if slices.Contains(channels, a.Channel) {
				some = append(some, a)
			}
		}
		return some
	}
	applying, paid := in(""), in(subscription)
	if own := in(m.channels...); len(own) > 0 {
		if !slices.ContainsFunc(own, func(a *Affected) bool { return a.Fixed != "" }) {
			own = append(own, applying...)
		}
		applying, paid = own, nil
	}
	a := m.worst(applying)
	if len(paid) > 0 && (len(applying) == 0 || a != nil && a.Fixed == "") {
		if a = m.worst(paid); a != nil && a.Fixed != "" {
			return a, fleet.NeedsSubscription
		}
	}
	switch {
	case a == nil:
		return nil, ""
	case a.Unreadable:
		return a, fleet.ExposureUnknown
	case a.Fixed == "":
		return a, fleet.NoFixYet
	}
	return a, fleet.FixAvailable
}

// worst returns the entry that contains the package and has the highest fixed version, or nil. A
// notice can list CVEs that concern only its other packages, so the tracker overrules it.
func (m *matcher) worst(entries []*Affected) (worst *Affected) {
	var tracked, affected, readable bool
	for _, a := range entries {
		readable = readable || !a.Unreadable
		if a.tracker && !a.Unreadable {
			tracked, affected = true, affected || m.contains(a)
		}
	}
	if tracked && !affected {
		return nil
	}
	for _, a := range entries {
		switch {
		case a.Unreadable && readable, !m.contains(a):
		case worst == nil, worst.Fixed == "" && a.Fixed != "", a.Fixed == worst.Fixed && worst.tracker:
			worst = a
		case a.Fixed != "" && m.release.compare(a.Fixed, worst.Fixed) > 0:
			worst = a
		}
	}
	return worst
}

// Fix is the version of a source package that fixes a CVE. Fixed is empty if there is none yet.
type Fix struct{ ID, Source, Fixed string }

// Fixes returns the fixes for the CVEs and advisories that wanted accepts, including those that
// need a subscription. It stops once it has limit fixes.
func (d *Data) Fixes(wanted func(id string) bool, limit int) (all []Fix) {
	for _, name := range slices.Sorted(maps.Keys(d.byName)) {
		entries := map[string][]*Affected{}
		for _, a := range d.byName[name] {
			for _, id := range a.CVEs {
				if wanted(id) {
					entries[id] = append(entries[id], a)
				}
			}
			if !a.tracker && wanted(a.record.ID) {
				entries[a.record.ID] = append(entries[a.record.ID], a)
			}
		}
		for _, id := range slices.Sorted(maps.Keys(entries)) {
			if a, _ := (&matcher{release: d.Release}).decide(entries[id]); a != nil {
				all = append(all, Fix{id, name, a.Fixed})
			}
			if len(all) == limit {
				return all
			}
		}
	}
	return all
}
