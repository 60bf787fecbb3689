package patch

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// offer is an update together with the fixes that it brings.
type offer struct {
	update
	grounds []fix // a rule approves the offer if it approves one of these
	sum     fix   // all of its fixes merged, for display and for matching name lists
	secures bool  // this is the oldest offer that contains one of the security fixes
}

// named reports whether a baseline's list names the offer, or the package that it obsoletes.
func (o *offer) named(list []string, p *pkg) bool {
	if named(list, o.target, o.sum.ids) {
		return true
	}
	return o.name != p.name && named(list, target{name: p.name, arch: p.arch}, nil)
}

// chosen is like named, but for approval lists. An advisory selects only the offers that have
// it in grounds, not a vendor's later version.
func (o *offer) chosen(list []string, p *pkg) bool {
	own := offer{update: o.update}
	for _, x := range o.grounds {
		own.sum.ids = append(own.sum.ids, x.ids...)
	}
	return own.named(list, p)
}

// has reports whether an update is known to contain a fix.
func (f *found) has(u *update, x *fix) bool {
	if u.name != x.name {
		return false
	}

	switch order := f.compare(u.version, x.version); {
	case order < 0:
		return false
	case order == 0, x.origin == "":
		return true
	}
	// A later version from another publisher may lack the fix.
	return slices.ContainsFunc(u.sources, func(s *source) bool { return s.origin == x.origin })
}

// missingFixes are the fixes that an installed package lacks, the newest first.
func (f *found) missingFixes(p *pkg) []fix {
	fixes := slices.DeleteFunc(slices.Clone(f.fixes[p.id()]), func(x fix) bool {
		return x.name == p.name && f.compare(x.version, p.version) <= 0
	})
	slices.SortStableFunc(fixes, func(a, b fix) int { return f.compare(b.version, a.version) })
	return fixes
}

// offers lists the updates of a package, best first: replacements, then by version.
//
// A fix justifies approving the oldest version that contains it, from the date of the fix, so
// a mirror that prunes versions does not delay approval. It also justifies later versions in
// the same repository, from their own dates. A fix that no source has gets an offer that
// cannot be installed.
func (f *found) offers(p *pkg, firstSeen func(version string) time.Time) (all []*offer) {
	for _, u := range f.updates[p.id()] {
		if u.name != p.name || f.compare(u.version, p.version) > 0 {
			if p.held {
				u.hold = heldReason
			}
			all = append(all, &offer{update: u})
		}
	}

	fixes := f.missingFixes(p)
	for _, x := range fixes {
		if x.name == p.name && !slices.ContainsFunc(all, func(o *offer) bool { return f.has(&o.update, &x) }) {
			all = append(all, &offer{update: update{target: target{p.name, p.arch, x.version}, hold: unavailable}})
		}
	}

	// The key is empty for p's own versions, which therefore come last.
	nameKey := func(o *offer) string {
		if o.name == p.name {
			return ""
		}
		return o.name
	}
	slices.SortStableFunc(all, func(a, b *offer) int {
		return cmp.Or(strings.Compare(nameKey(b), nameKey(a)), f.compare(b.version, a.version))
	})

	f.attachFixes(all, fixes, firstSeen)
	return all
}

// attachFixes fills in the fixes and grounds of a package's offers. Both lists are newest first.
func (f *found) attachFixes(all []*offer, fixes []fix, firstSeen func(version string) time.Time) {
	carriers := make([]*offer, len(fixes)) // the oldest offer that contains each fix
	for _, o := range slices.Backward(all) {
		date := firstSeen(o.version)
		if i := slices.IndexFunc(fixes, func(x fix) bool { return x.name == o.name && x.version == o.version }); i >= 0 {
			date = cmp.Or(fixes[i].released, date)
		} else if o.hold != unavailable {
			// A version without a fix of its own can be approved as a plain update.
			o.grounds = []fix{{classification: f.plain, released: date}}
		}
		o.sum = fix{classification: f.plain, released: date}

		for i, x := range slices.Backward(fixes) {
			if !f.has(&o.update, &x) {
				continue
			}
			o.sum.add(&x)

			switch first := carriers[i]; {
			case first == nil:
				carriers[i] = o
				if x.classification == security {
					o.secures = true
				}
				if x.released.IsZero() {
					x.released = firstSeen(x.version)
				}
			case slices.ContainsFunc(o.sources, func(s *source) bool { return slices.Contains(first.sources, s) }):
				x.released = date
			default:
				continue // another repository: the offer has the fix, but is not approved for it
			}
			o.grounds = append(o.grounds, x)
		}
	}
}

// add merges another fix into a sum.
func (sum *fix) add(x *fix) {
	if sum.classification != security {
		sum.classification = x.classification
	}
	if sum.severity == "" || severityRank(x.severity) > severityRank(sum.severity) {
		sum.severity = x.severity
	}
	for _, id := range x.ids {
		if !slices.Contains(sum.ids, id) {
			sum.ids = append(sum.ids, id)
		}
	}
}

// severityRank orders severities; 0 is unrated. Amazon says Medium for Moderate.
func severityRank(severity string) int {
	switch strings.ToLower(severity) {
	case "low":
		return 1
	case "moderate", "medium":
		return 2
	case "important":
		return 3
	case "critical":
		return 4
	}
	return 0
}
