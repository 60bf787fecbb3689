package advisory

// This file converts the affected versions of a package in an OSV advisory. OSV describes them as
// events, such as [{"introduced": "1.0"}, {"fixed": "1.2"}]. Each pair of a start and an end becomes
// a Span. Malformed input becomes a Span that is marked Unreadable, so that the package's exposure
// is reported as unknown instead of being ignored.

import (
	"encoding/json"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/textlist"
)

var (
	// validVersion matches a package version. It can contain colons only after an epoch such as "1:".
	validVersion = lazyregexp.New(`^([0-9]+:[0-9A-Za-z.+~^_:-]+|[0-9A-Za-z][0-9A-Za-z.+~^_-]*)$`)

	// rpmFileName captures the name in NAME-[EPOCH:]VERSION-RELEASE.ARCH.rpm.
	rpmFileName = lazyregexp.New(`^(.+?)(-[0-9]+:|-)[^-]+-[^-]+\.rpm$`)
)

// add adds a package to a record. Packages with equal versions share an entry.
func (r *Record) add(release Release, channel string, a *osvAffected) {
	name := a.Package.Name
	var cves []string
	for _, cve := range a.Database.CVEs.CVEs {
		cves = append(cves, cve.ID)
	}
	cves = onlyCVEs(cves)
	if slices.Equal(cves, r.CVEs) {
		cves = nil // the entry inherits those of the record
	}

	spans := a.spans(release)

	// Some of Red Hat's records have the fields shifted, and give a file such as NAME-0:1-2.el9.src.rpm
	// as the package. Only the name can be recovered from them.
	if m := rpmFileName.FindStringSubmatch(name); m != nil {
		name = m[1]
		spans = []Span{{Unreadable: true}}
	}

	for _, span := range spans {
		span.Channel = channel
		e := r.findOrAddEntry(span, cves)
		if !slices.Contains(e.Names, name) {
			e.Names = append(e.Names, name)
		}
		if release.ListsBinaries() {
			e.Binaries = textlist.Union(e.Binaries, a.binaries())
		}
	}
}

// findOrAddEntry returns the entry of r.Affected with this span and these CVEs.
func (r *Record) findOrAddEntry(span Span, cves []string) *Affected {
	for i := range r.Affected {
		if e := &r.Affected[i]; e.Span == span && slices.Equal(e.CVEs, cves) {
			return e
		}
	}
	r.Affected = append(r.Affected, Affected{Span: span, CVEs: cves})
	return &r.Affected[len(r.Affected)-1]
}

const (
	maxVersionLength  = 200
	maxListedVersions = 1000 // read from a package that has no ranges
)

// spans converts the events of each range, which can be in any order.
func (a *osvAffected) spans(release Release) (all []Span) {
	for _, r := range a.Ranges {
		if r.Type != "ECOSYSTEM" {
			continue // the other types use Git commits or SemVer instead of package versions
		}
		events, ok := sortedEvents(release, r.Events)
		if !ok {
			return []Span{{Unreadable: true}}
		}
		all = append(all, spansBetween(events)...)
	}

	if len(all) > 0 {
		return all
	}
	return a.listedVersionSpans()
}

// listedVersionSpans returns one span for each listed version of a package that has no ranges.
func (a *osvAffected) listedVersionSpans() (all []Span) {
	var versions []string
	if err := json.Unmarshal(a.Versions, &versions); err != nil || len(versions) == 0 {
		return []Span{{Unreadable: true}}
	}
	for _, version := range versions[:min(len(versions), maxListedVersions)] {
		all = append(all, Span{Introduced: version, Last: version})
	}
	return all
}

// rangeEvent is a version at which an OSV range starts or ends.
type rangeEvent struct{ kind, version string }

// noLowerBound replaces OSV's "introduced": "0", which is lower than any version, even 0~1.
const noLowerBound = ""

// sortedEvents returns the events of a range by ascending version. ok is false if a version is malformed.
func sortedEvents(release Release, raw []map[string]string) (events []rangeEvent, ok bool) {
	for _, e := range raw {
		for _, kind := range []string{"introduced", "fixed", "last_affected"} {
			switch version := e[kind]; {
			case version == "", version == "<unfixed>", version == "<end-of-life>":
				continue
			case len(version) > maxVersionLength || !validVersion.MatchString(version):
				return nil, false
			case kind == "introduced" && version == "0":
				events = append(events, rangeEvent{kind, noLowerBound})
			default:
				events = append(events, rangeEvent{kind, version})
			}
		}
	}

	slices.SortStableFunc(events, func(a, b rangeEvent) int {
		if a.version == noLowerBound || b.version == noLowerBound {
			return strings.Compare(a.version, b.version) // the empty string sorts first
		}
		return release.compare(a.version, b.version)
	})
	return events, true
}

// spansBetween pairs the sorted events of a range. For example, "introduced 1, fixed 2,
// introduced 3" gives a span from 1 to 2, and one from 3 without an end. It ignores a start inside
// a span, and an end between spans.
func spansBetween(events []rangeEvent) (spans []Span) {
	open := false // the last span has no end yet
	if len(events) > 0 && events[0].kind != "introduced" {
		spans = append(spans, Span{}) // the range has no lower bound
		open = true
	}

	for _, e := range events {
		switch {
		case e.kind == "introduced" && !open:
			spans = append(spans, Span{Introduced: e.version})
			open = true
		case e.kind == "fixed" && open:
			spans[len(spans)-1].Fixed = e.version
			open = false
		case e.kind == "last_affected" && open:
			spans[len(spans)-1].Last = e.version
			open = false
		}
	}
	return spans
}
