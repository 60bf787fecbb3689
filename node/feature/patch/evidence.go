package patch

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
)

// doubts lists the reasons why the sources cannot establish compliance with a baseline, each
// with its remedy. Lesser limitations are passed to note.
func (f *found) doubts(b *definition.Baseline, note func(format string, args ...any)) []string {
	for _, text := range f.notes {
		note("%s", text)
	}
	doubts := slices.Clone(f.problems)
	if flaws := b.Flaws(); len(flaws) > 0 {
		return append(doubts, "part of the baseline can never match; correct it and scan again: "+strings.Join(flaws, "; "))
	}
	switch {
	case len(f.packages) == 0:
		return append(doubts, "the package database lists no packages; repair it and scan again")
	case len(f.sources) == 0:
		return append(doubts, "no package source is enabled, or all are empty; configure one and scan again")
	}

	// Split the rules that apply to this host into those that need updates to be classified
	// (classed) and those that do not (plain).
	var classed, plain [][]definition.Filter
	for i, r := range b.Rules {
		filters := slices.DeleteFunc(slices.Concat(b.Global, r.Filters), func(f definition.Filter) bool { return slices.Contains(f.Values, "*") })
		switch anyClass := r.NonSecurity || len(withKeys(r.Filters, "CLASSIFICATION")) > 0; {
		case !f.matches(withKeys(filters, "PRODUCT"), nil, nil, nil):
		case !f.matches(withKeys(filters, "REPOSITORY"), nil, &update{sources: f.sources}, nil):
			note("rule %d of the baseline matches no repository of this host: %s", i+1, sourceNames(f.sources))
		case anyClass && len(withKeys(filters, advisoryKeys...)) == 0:
			plain = append(plain, filters)
		default:
			classed = append(classed, filters)
		}
	}
	if len(b.Rules) > 0 && len(classed)+len(plain) == 0 {
		return append(doubts, fmt.Sprintf("no rule of the baseline applies to Product %s with Repository %s; add one", f.product, sourceNames(f.sources)))
	}
	if slices.ContainsFunc(b.Approved, definition.NamesAdvisory) {
		classed = append(classed, nil)
	}
	if len(classed) == 0 {
		return doubts
	}
	return append(doubts, f.unclassified(b, classed, plain, note)...)
}

var advisoryKeys = []string{"CLASSIFICATION", "SEVERITY", "ADVISORY_ID", "CVE_ID"}

func classifies(s *source) bool { return s.classifies }

// unclassified finds the updates whose approval depends on data that their source lacks.
func (f *found) unclassified(b *definition.Baseline, classed, plain [][]definition.Filter, note func(string, ...any)) (doubts []string) {
	blind := !slices.ContainsFunc(f.sources, classifies)
	var sources, thirdParty []*source
	var unrated []string
	pending := 0
	for _, p := range f.newest() {
		before := len(sources)
		for _, o := range f.offers(p, func(string) time.Time { return time.Time{} }) {
			matches := func(rules [][]definition.Filter, x fix, ignore ...string) bool {
				return slices.ContainsFunc(rules, func(filters []definition.Filter) bool {
					return f.matches(slices.DeleteFunc(slices.Clone(filters), func(f definition.Filter) bool { return slices.Contains(ignore, f.Key) }), p, &o.update, &x)
				})
			}
			if o.named(b.Rejected, p) {
				continue
			}
			if o.chosen(b.Approved, p) || matches(plain, fix{}) || slices.ContainsFunc(o.grounds, func(x fix) bool { return x.classification == security && matches(classed, x) }) {
				break // this offer is or will be approved, and supersedes the older ones
			}
			for _, x := range o.grounds {
				if x.classification == security && severityRank(x.severity) == 0 && len(x.ids) > 0 && matches(classed, x, "SEVERITY") {
					unrated = append(unrated, x.ids[0])
				}
			}
			switch {
			case slices.ContainsFunc(o.sources, classifies) || !matches(classed, fix{}, advisoryKeys...):
			case p.thirdParty && !blind:
				thirdParty = append(thirdParty, o.sources...)
			default:
				sources = append(sources, o.sources...)
			}
		}
		if len(sources) > before {
			pending++
		}
	}
	if len(thirdParty) > 0 {
		note("updates of third-party packages are not assessed, because these repositories have no advisories: %s", sourceNames(thirdParty))
	}
	if len(unrated) > 0 {
		doubts = append(doubts, fmt.Sprintf("the baseline filters by Severity, but %s has none; add None to the filter, or approve or reject the advisory", abbreviate(unrated)))
	}
	// Even without pending updates, a host may lack its security source altogether. Only a rule
	// that approves whole repositories implies that security fixes arrive there.
	whole := slices.ContainsFunc(plain, func(filters []definition.Filter) bool {
		return len(withKeys(filters, "NAME", "SECTION", "VERSION")) == 0
	})
	if pending == 0 && (!blind || whole) {
		return doubts
	}
	if pending == 0 {
		sources = f.sources
	}
	return append(doubts, fmt.Sprintf("no source identifies security updates in %[1]s (pending updates: %[2]d); mirror the security suite or advisories (an empty suite does not count), "+
		"or approve all updates there: keep the security rules and add the baseline rule {Repository: %[1]s, EnableNonSecurity: true}", sourceNames(sources), pending))
}

// sourceNames is a YAML list for a Repository filter.
func sourceNames(sources []*source) string {
	var names []string
	for _, s := range sources {
		names = append(names, fmt.Sprintf("%q", s.names[0]))
	}
	slices.Sort(names)
	return "[" + strings.Join(slices.Compact(names), ", ") + "]"
}

// abbreviate lists up to five distinct names.
func abbreviate(names []string) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > 5 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:5], ", "), len(names)-5)
	}
	return strings.Join(names, ", ")
}
