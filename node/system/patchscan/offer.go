package patchscan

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

// named reports whether a baseline's list names the offer, or the package that it obsoletes.
func (o *offer) named(list []string, p *patchspec.Package) bool {
	if patchspec.MatchesList(list, o.Target, o.sum.IDs) {
		return true
	}
	return o.Name != p.Name && patchspec.MatchesList(list, patchspec.Target{Name: p.Name, Arch: p.Arch}, nil)
}

// chosen is like named, but for approval lists. An advisory selects only the offers that have
// it in grounds, not a vendor's later version.
func (o *offer) chosen(list []string, p *patchspec.Package) bool {
	own := offer{Update: o.Update}
	for _, x := range o.grounds {
		own.sum.IDs = append(own.sum.IDs, x.IDs...)
	}
	return own.named(list, p)
}

// has reports whether an update is known to contain a fix.
func (f *Found) has(u *Update, x *Fix) bool {
	if u.Name != x.Name {
		return false
	}

	switch order := f.Compare(u.Version, x.Version); {
	case order < 0:
		return false
	case order == 0, x.Origin == "":
		return true
	}
	// A later version from another publisher may lack the fix.
	return slices.ContainsFunc(u.Sources, func(s *Source) bool { return s.Origin == x.Origin })
}

// missingFixes are the fixes that an installed package lacks, the newest first.
func (f *Found) missingFixes(p *patchspec.Package) []Fix {
	fixes := slices.DeleteFunc(slices.Clone(f.Fixes[p.ID()]), func(x Fix) bool {
		return x.Name == p.Name && f.Compare(x.Version, p.Version) <= 0
	})
	slices.SortStableFunc(fixes, func(a, b Fix) int { return f.Compare(b.Version, a.Version) })
	return fixes
}

// offers lists the updates of a package, best first: replacements, then by version.
//
// A fix justifies approving the oldest version that contains it, from the date of the fix, so
// a mirror that prunes versions does not delay approval. It also justifies later versions in
// the same repository, from their own dates. A fix that no source has gets an offer that
// cannot be installed.
func (f *Found) offers(p *patchspec.Package, firstSeen func(version string) time.Time) (all []*offer) {
	for _, u := range f.Updates[p.ID()] {
		if u.Name != p.Name || f.Compare(u.Version, p.Version) > 0 {
			if p.Held {
				u.Hold = patchspec.HeldReason
			}
			all = append(all, &offer{Update: u})
		}
	}

	fixes := f.missingFixes(p)
	for _, x := range fixes {
		if x.Name == p.Name && !slices.ContainsFunc(all, func(o *offer) bool { return f.has(&o.Update, &x) }) {
			fixed := patchspec.Target{Name: p.Name, Arch: p.Arch, Version: x.Version}
			all = append(all, &offer{Update: Update{Target: fixed, Hold: patchspec.UnavailableReason}})
		}
	}

	// The key is empty for p's own versions, which therefore come last.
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
func (f *Found) attachFixes(all []*offer, fixes []Fix, firstSeen func(version string) time.Time) {
	carriers := make([]*offer, len(fixes)) // the oldest offer that contains each fix
	for _, o := range slices.Backward(all) {
		date := firstSeen(o.Version)
		if i := slices.IndexFunc(fixes, func(x Fix) bool { return x.Name == o.Name && x.Version == o.Version }); i >= 0 {
			date = cmp.Or(fixes[i].Released, date)
		} else if o.Hold != patchspec.UnavailableReason {
			// A version without a fix of its own can be approved as a plain update.
			o.grounds = []Fix{{Classification: f.Plain, Released: date}}
		}
		o.sum = Fix{Classification: f.Plain, Released: date}

		for i, x := range slices.Backward(fixes) {
			if !f.has(&o.Update, &x) {
				continue
			}
			o.sum.add(&x)

			switch first := carriers[i]; {
			case first == nil:
				carriers[i] = o
				if x.Classification == patchspec.SecurityClass {
					o.secures = true
				}
				if x.Released.IsZero() {
					x.Released = firstSeen(x.Version)
				}
			case slices.ContainsFunc(o.Sources, func(s *Source) bool { return slices.Contains(first.Sources, s) }):
				x.Released = date
			default:
				continue // another repository: the offer has the fix, but is not approved for it
			}
			o.grounds = append(o.grounds, x)
		}
	}
}

// add merges another fix into a sum.
func (sum *Fix) add(x *Fix) {
	if sum.Classification != patchspec.SecurityClass {
		sum.Classification = x.Classification
	}
	if sum.Severity == "" || SeverityRank(x.Severity) > SeverityRank(sum.Severity) {
		sum.Severity = x.Severity
	}
	for _, id := range x.IDs {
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
