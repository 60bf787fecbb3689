package patchscan

// This file joins a package's available updates with the published fixes. A baseline's rules select
// fixes (for example, security fixes that are a week old), but a host installs versions. So each
// version becomes an offer, which lists the fixes on whose grounds a rule can approve it.
//
// For example, suppose that version 1.1 fixed a CVE on May 1, and that a mirror now has only 1.2 and
// 1.3. Both contain the fix. A rule's waiting period for 1.2 counts from May 1, because 1.2 substitutes
// for 1.1. For 1.3, it counts from that version's own date.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
)

// offer is an update together with the fixes that it brings.
type offer struct {
	Update
	grounds []Fix // a rule approves the offer if it approves one of these
	sum     Fix   // all of its fixes merged, for display and for matching name lists
	secures bool  // this is the oldest offer that contains one of the security fixes
}

// firstSeenFunc returns when a version of a package was first seen. If the version is known to have
// existed by an earlier time, that time is recorded instead.
type firstSeenFunc func(version string, existedBy time.Time) time.Time

// date returns when the waiting period of a fix starts. A revised advisory gained the version at some
// time between its two dates, so the first sight of the version decides. Later revisions do not move that.
func (fix *Fix) date(firstSeen firstSeenFunc) time.Time {
	if !fix.Released.IsZero() && fix.Revised.IsZero() {
		return fix.Released
	}
	if seen := firstSeen(fix.Version, fix.Revised); seen.After(fix.Released) {
		return seen
	}
	return fix.Released
}

// namedIn reports whether a baseline's list names the offer, or the package that it obsoletes.
func (o *offer) namedIn(list []string, p *patchspec.Package) bool {
	if patchspec.MatchesList(list, o.Target, o.sum.IDs) {
		return true
	}
	return o.Name != p.Name && patchspec.MatchesList(list, patchspec.Target{Name: p.Name, Arch: p.Arch}, nil)
}

// selectedBy is like namedIn, but for approval lists. An advisory selects only the offers that have
// it in grounds, not a later version from another repository.
func (o *offer) selectedBy(list []string, p *patchspec.Package) bool {
	groundsOnly := offer{Update: o.Update}
	for _, fix := range o.grounds {
		groundsOnly.sum.IDs = append(groundsOnly.sum.IDs, fix.IDs...)
	}
	return groundsOnly.namedIn(list, p)
}

// containsFix reports whether an update is known to contain a fix.
func (f *Found) containsFix(u *Update, fix *Fix) bool {
	if u.Name != fix.Name {
		return false
	}

	switch order := f.Compare(u.Version, fix.Version); {
	case order < 0:
		return false
	case order == 0, fix.Origin == "":
		return true
	}
	// A later version from another publisher may lack the fix.
	return slices.ContainsFunc(u.Sources, func(s *Source) bool { return s.Origin == fix.Origin })
}

// missingFixes are the fixes that an installed package lacks, the newest first.
func (f *Found) missingFixes(p *patchspec.Package) []Fix {
	fixes := slices.DeleteFunc(slices.Clone(f.Fixes[p.ID()]), func(fix Fix) bool {
		return fix.Name == p.Name && f.Compare(fix.Version, p.Version) <= 0
	})
	slices.SortStableFunc(fixes, func(a, b Fix) int { return f.Compare(b.Version, a.Version) })
	return fixes
}

// offers lists the updates of a package, best first: the packages that obsolete it, and then its
// own versions from the newest.
//
// A fix justifies approving the oldest version that contains it, from the date of the fix, so
// a mirror that prunes versions does not delay approval. It also justifies later versions in
// the same repository, from their own dates. A fix that no source has gets an offer that
// cannot be installed.
func (f *Found) offers(p *patchspec.Package, firstSeen firstSeenFunc) (all []*offer) {
	for _, u := range f.Updates[p.ID()] {
		isReplacement := u.Name != p.Name
		if isReplacement || f.Compare(u.Version, p.Version) > 0 {
			if p.Held {
				u.Hold = patchspec.HeldReason
			}
			all = append(all, &offer{Update: u})
		}
	}

	// Add a placeholder for each fix that no update contains, so that it is still reported.
	fixes := f.missingFixes(p)
	for _, fix := range fixes {
		providesFix := func(o *offer) bool { return f.containsFix(&o.Update, &fix) }
		if fix.Name == p.Name && !slices.ContainsFunc(all, providesFix) {
			fixed := patchspec.Target{Name: p.Name, Arch: p.Arch, Version: fix.Version}
			all = append(all, &offer{Update: Update{Target: fixed, Hold: patchspec.UnavailableReason}})
		}
	}

	// Sort in descending order. The key is empty for p's own versions, which therefore come last.
	nameKey := func(o *offer) string {
		if o.Name == p.Name {
			return ""
		}
		return o.Name
	}
	slices.SortStableFunc(all, func(a, b *offer) int {
		return cmp.Or(strings.Compare(nameKey(b), nameKey(a)), f.Compare(b.Version, a.Version))
	})

	f.attachFixes(all, fixes, firstSeen)
	return all
}

// attachFixes fills in the fixes and grounds of a package's offers. Both lists are newest first.
func (f *Found) attachFixes(all []*offer, fixes []Fix, firstSeen firstSeenFunc) {
	// Go from old to new, so that the first offer found with a fix is the oldest one.
	oldestWithFix := make([]*offer, len(fixes))
	for _, o := range slices.Backward(all) {
		// The date of a version is that of its own fix, if published, or else when it was first seen.
		date := firstSeen(o.Version, time.Time{})
		ownFix := slices.IndexFunc(fixes, func(fix Fix) bool { return fix.Name == o.Name && fix.Version == o.Version })
		if ownFix >= 0 {
			date = fixes[ownFix].date(firstSeen)
		}

		// A version without a fix of its own can be approved as a plain update.
		plainUpdate := Fix{Classification: f.Plain, Released: date}
		if ownFix < 0 && o.Hold != patchspec.UnavailableReason {
			o.grounds = []Fix{plainUpdate}
		}
		o.sum = plainUpdate

		for i, fix := range slices.Backward(fixes) {
			if !f.containsFix(&o.Update, &fix) {
				continue
			}
			o.sum.add(&fix)

			switch oldest := oldestWithFix[i]; {
			case oldest == nil:
				oldestWithFix[i] = o
				o.introduceFix(fix, firstSeen)
			case o.sharesSource(oldest):
				inherited := fix
				inherited.Released = date
				o.grounds = append(o.grounds, inherited)
			default:
				// The offer is from another repository. It has the fix, but is not approved for it.
			}
		}
	}
}

// introduceFix adds a fix to the grounds of the oldest offer that contains it, with the fix's own date.
func (o *offer) introduceFix(fix Fix, firstSeen firstSeenFunc) {
	if fix.Classification == patchspec.SecurityClass {
		o.secures = true
	}
	fix.Released = fix.date(firstSeen)
	o.grounds = append(o.grounds, fix)
}

// sharesSource reports whether one repository provides both offers.
func (o *offer) sharesSource(other *offer) bool {
	return slices.ContainsFunc(o.Sources, func(s *Source) bool { return slices.Contains(other.Sources, s) })
}

// add merges another fix into a sum. The security classification and the highest severity win.
func (sum *Fix) add(fix *Fix) {
	if sum.Classification != patchspec.SecurityClass {
		sum.Classification = fix.Classification
	}
	if sum.Severity == "" || SeverityRank(fix.Severity) > SeverityRank(sum.Severity) {
		sum.Severity = fix.Severity
	}
	for _, id := range fix.IDs {
		if !slices.Contains(sum.IDs, id) {
			sum.IDs = append(sum.IDs, id)
		}
	}
}

// SeverityRank orders severities; 0 is unrated. Amazon says Medium for Moderate.
func SeverityRank(severity string) int {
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
