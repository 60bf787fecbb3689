package patchscan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/textlist"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// Doubts lists the reasons why the sources cannot establish compliance with a baseline, each
// with its remedy. Lesser limitations are passed to note.
func (f *Found) Doubts(b *definition.Baseline, note func(format string, args ...any)) []string {
	for _, text := range f.Notes {
		note("%s", text)
	}

	doubts := slices.Clone(f.Problems)
	if flaws := b.Flaws(); len(flaws) > 0 {
		return append(doubts, "part of the baseline can never match; correct it and scan again: "+strings.Join(flaws, "; "))
	}
	switch {
	case len(f.Packages) == 0:
		return append(doubts, "the package database lists no packages; repair it and scan again")
	case len(f.Sources) == 0:
		return append(doubts, "no package source is enabled, or all are empty; configure one and scan again")
	}

	// Split the rules that apply to this host into those that need updates to be classified
	// (classed) and those that do not (plain).
	var classed, plain [][]definition.Filter
	for i, r := range b.Rules {
		// A filter that accepts any value needs no data.
		filters := slices.DeleteFunc(slices.Concat(b.Global, r.Filters), func(filter definition.Filter) bool {
			return slices.Contains(filter.Values, "*")
		})
		anyClass := r.NonSecurity || len(withKeys(r.Filters, "CLASSIFICATION")) > 0
		switch {
		case !f.matches(withKeys(filters, "PRODUCT"), nil, nil, nil):
			// The rule is for another release.
		case !f.matches(withKeys(filters, "REPOSITORY"), nil, &Update{Sources: f.Sources}, nil):
			note("rule %d of the baseline matches no repository of this host: %s", i+1, sourceNames(f.Sources))
		case anyClass && len(withKeys(filters, advisoryKeys...)) == 0:
			plain = append(plain, filters)
		default:
			classed = append(classed, filters)
		}
	}
	if len(b.Rules) > 0 && len(classed)+len(plain) == 0 {
		return append(doubts, fmt.Sprintf("no rule of the baseline applies to Product %s with Repository %s; add one",
			f.Product, sourceNames(f.Sources)))
	}

	// Approving an advisory by name needs the same data as a classed rule without filters.
	if slices.ContainsFunc(b.Approved, definition.NamesAdvisory) {
		classed = append(classed, nil)
	}
	if len(classed) == 0 {
		return doubts
	}
	return append(doubts, f.unclassified(b, classed, plain, note)...)
}

var advisoryKeys = []string{"CLASSIFICATION", "SEVERITY", "ADVISORY_ID", "CVE_ID"}

// Classifies reports whether any source of the host marks its security updates.
func (f *Found) Classifies() bool { return slices.ContainsFunc(f.Sources, classifies) }

func classifies(s *Source) bool { return s.Classifies }

// evidenceGaps describes the updates whose approval depends on data that their source lacks.
type evidenceGaps struct {
	blind      bool      // no source of the host classifies its updates
	packages   int       // how many packages have an update in sources
	sources    []*Source // they offer updates without classifying them
	thirdParty []*Source // likewise, for packages of other vendors
	unrated    []string  // security advisories without a severity
}

// unclassified returns the doubts that arise from missing advisory data.
func (f *Found) unclassified(b *definition.Baseline, classed, plain [][]definition.Filter, note func(string, ...any)) []string {
	gaps := f.findGaps(b, classed, plain)
	if len(gaps.thirdParty) > 0 {
		note("updates of third-party packages are not assessed, because these repositories have no advisories: %s",
			sourceNames(gaps.thirdParty))
	}

	var doubts []string
	if len(gaps.unrated) > 0 {
		const text = "the baseline filters by Severity, but %s has none; add None to the filter, or approve or reject the advisory"
		doubts = append(doubts, fmt.Sprintf(text, textlist.Abbreviate(gaps.unrated)))
	}

	// Even without pending updates, a host may lack its security source altogether. Only a rule
	// that approves whole repositories implies that security fixes arrive there.
	sources := gaps.sources
	if gaps.packages == 0 {
		approvesRepositories := slices.ContainsFunc(plain, func(filters []definition.Filter) bool {
			return len(withKeys(filters, "NAME", "SECTION", "VERSION")) == 0
		})
		if !gaps.blind || approvesRepositories {
			return doubts
		}
		sources = f.Sources
	}

	const text = "no source identifies security updates in %[1]s (pending updates: %[2]d); " +
		"mirror the security suite or advisories (an empty suite does not count), or approve all updates there: " +
		"keep the security rules and add the baseline rule {Repository: %[1]s, EnableNonSecurity: true}"
	return append(doubts, fmt.Sprintf(text, sourceNames(sources), gaps.packages))
}

func (f *Found) findGaps(b *definition.Baseline, classed, plain [][]definition.Filter) evidenceGaps {
	gaps := evidenceGaps{blind: !f.Classifies()}
	undated := func(string) time.Time { return time.Time{} }

	for _, p := range f.Newest() {
		var sources []*Source
		for _, o := range f.offers(p, undated) {
			if o.named(b.Rejected, p) {
				continue
			}
			approvedFix := func(x Fix) bool { return x.Classification == patchspec.SecurityClass && f.matchesAny(classed, p, o, x) }
			if o.chosen(b.Approved, p) || f.matchesAny(plain, p, o, Fix{}) || slices.ContainsFunc(o.grounds, approvedFix) {
				break // this offer is or will be approved, and supersedes the older ones
			}

			for _, x := range o.grounds {
				unrated := x.Classification == patchspec.SecurityClass && SeverityRank(x.Severity) == 0 && len(x.IDs) > 0
				if unrated && f.matchesAny(classed, p, o, x, "SEVERITY") {
					gaps.unrated = append(gaps.unrated, x.IDs[0])
				}
			}

			switch {
			case slices.ContainsFunc(o.Sources, classifies):
				// The source would have marked a security update.
			case !f.matchesAny(classed, p, o, Fix{}, advisoryKeys...):
				// No advisory could get this update approved.
			case p.ThirdParty && !gaps.blind:
				gaps.thirdParty = append(gaps.thirdParty, o.Sources...)
			default:
				sources = append(sources, o.Sources...)
			}
		}

		if len(sources) > 0 {
			gaps.packages++
			gaps.sources = append(gaps.sources, sources...)
		}
	}
	return gaps
}

// matchesAny reports whether an offer passes the filters of some rule, except those with an ignored key.
func (f *Found) matchesAny(rules [][]definition.Filter, p *patchspec.Package, o *offer, x Fix, ignore ...string) bool {
	ignored := func(filter definition.Filter) bool { return slices.Contains(ignore, filter.Key) }
	for _, filters := range rules {
		filters = slices.DeleteFunc(slices.Clone(filters), ignored)
		if f.matches(filters, p, &o.Update, &x) {
			return true
		}
	}
	return false
}

// sourceNames is a YAML list for a Repository filter.
func sourceNames(sources []*Source) string {
	var names []string
	for _, s := range sources {
		names = append(names, fmt.Sprintf("%q", s.Names[0]))
	}
	slices.Sort(names)
	return "[" + strings.Join(slices.Compact(names), ", ") + "]"
}
