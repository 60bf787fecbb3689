package patchscan

// This file decides whether a scan has enough data to be believed. A baseline that approves only
// security updates finds nothing missing in a repository that does not mark them, so an unpatched
// host would look compliant. Such a case is reported as a doubt, and compliance is then unknown.
//
// A baseline is a list of rules that approve updates. A source is a repository. It "classifies" its
// updates if it marks the security fixes, with advisories or with a suite such as bookworm-security.
// An offer is an available version of a package, and its grounds are the fixes for which a rule can
// approve it.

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
	case len(f.Core) > 0 && !slices.ContainsFunc(f.Sources, offersBase):
		const text = "no source offers the base system: none of %s has any of the packages %s; " +
			"enable or repair the distribution's repository, or include it in the mirror or snapshot, and scan again"
		return append(doubts, fmt.Sprintf(text, sourceNames(f.Sources), strings.Join(f.Core, ", ")))
	}

	rules := f.applicableRules(b, note)
	if len(b.Rules) > 0 && len(rules.needAdvisories)+len(rules.plain) == 0 {
		return append(doubts, fmt.Sprintf("no rule of the baseline applies to Product %s with Repository %s; add one",
			f.Product, sourceNames(f.Sources)))
	}

	// Approving an advisory by name needs advisory data too, for any package.
	if slices.ContainsFunc(b.Approved, definition.NamesAdvisory) {
		var noFilters []definition.Filter
		rules.needAdvisories = append(rules.needAdvisories, noFilters)
	}
	if len(rules.needAdvisories) == 0 {
		return doubts
	}
	return append(doubts, f.advisoryDoubts(b, rules, note)...)
}

// hostRules holds the filters of each baseline rule that applies to this host.
type hostRules struct {
	needAdvisories [][]definition.Filter // rules that select by classification, severity or advisory
	plain          [][]definition.Filter // rules that can approve an update without such data
}

// approveWholeRepository reports whether a rule approves updates without advisory data, and is not
// limited to certain packages. Such a rule implies that security fixes arrive as plain updates. A rule
// for the release's own suite does not, because that suite gets them months late, or never.
func (rules hostRules) approveWholeRepository() bool {
	return slices.ContainsFunc(rules.plain, func(filters []definition.Filter) bool {
		return len(withKeys(filters, "NAME", "SECTION", "VERSION")) == 0 && !slices.ContainsFunc(filters, definition.Filter.NamesRelease)
	})
}

// applicableRules returns the rules that match the host's release and one of its repositories.
func (f *Found) applicableRules(b *definition.Baseline, note func(string, ...any)) (rules hostRules) {
	for i, r := range b.Rules {
		// A filter that accepts any value needs no data.
		filters := slices.DeleteFunc(slices.Concat(b.Global, r.Filters), func(filter definition.Filter) bool {
			return slices.Contains(filter.Values, "*")
		})

		// These two keys describe the host, so matching them needs no package or fix.
		matchesRelease := f.matches(withKeys(filters, "PRODUCT"), nil, nil, nil)
		if !matchesRelease {
			continue
		}
		fromAnySource := &Update{Sources: f.Sources}
		matchesRepository := f.matches(withKeys(filters, "REPOSITORY"), nil, fromAnySource, nil)
		if !matchesRepository {
			note("rule %d of the baseline matches no repository of this host: %s", i+1, sourceNames(f.Sources))
			continue
		}

		// By default, a rule approves only security updates.
		securityOnly := !r.NonSecurity && len(withKeys(r.Filters, "CLASSIFICATION")) == 0
		if securityOnly || len(withKeys(filters, advisoryKeys...)) > 0 {
			rules.needAdvisories = append(rules.needAdvisories, filters)
		} else {
			rules.plain = append(rules.plain, filters)
		}
	}
	return rules
}

// advisoryKeys are the filter keys whose values come from advisories.
var advisoryKeys = []string{"CLASSIFICATION", "SEVERITY", "ADVISORY_ID", "CVE_ID"}

// Classifies reports whether any source of the host marks its security updates.
func (f *Found) Classifies() bool { return slices.ContainsFunc(f.Sources, classifies) }

func classifies(s *Source) bool { return s.Classifies }

func offersBase(s *Source) bool { return s.Base }

// evidenceGaps describes the updates whose approval depends on data that their source lacks.
type evidenceGaps struct {
	noneClassifies bool // no source of the host classifies its updates

	packages   int       // how many packages have an update in sources
	sources    []*Source // they offer updates without classifying them
	thirdParty []*Source // likewise, for packages of other vendors
	unrated    []string  // security advisories without a severity
}

// advisoryDoubts returns the doubts that arise from missing advisory data.
func (f *Found) advisoryDoubts(b *definition.Baseline, rules hostRules, note func(string, ...any)) []string {
	gaps := f.findGaps(b, rules)
	if len(gaps.thirdParty) > 0 {
		note("updates of third-party packages are not assessed, because these repositories have no advisories: %s",
			sourceNames(gaps.thirdParty))
	}

	var doubts []string
	if len(gaps.unrated) > 0 {
		const text = "the baseline filters by Severity, but %s has none; add None to the filter, or approve or reject the advisory"
		doubts = append(doubts, fmt.Sprintf(text, textlist.Abbreviate(gaps.unrated)))
	}

	sources := gaps.sources
	if gaps.packages == 0 {
		// No pending update is in doubt. But if no source classifies its updates, the source of
		// security fixes may be missing altogether, unless the baseline expects them in another.
		mayLackSecuritySource := gaps.noneClassifies && !rules.approveWholeRepository()
		if !mayLackSecuritySource {
			return doubts
		}
		sources = f.Sources
	}

	const text = "no source identifies security updates in %[1]s (pending updates: %[2]d); " +
		"mirror the security suite or advisories (an empty suite does not count), or approve all updates there: " +
		"keep the security rules and add the baseline rule {Repository: %[1]s, EnableNonSecurity: true}"
	return append(doubts, fmt.Sprintf(text, sourceNames(sources), gaps.packages))
}

// findGaps looks for updates that the baseline might approve if their sources published more data.
// It examines each package's offers from the newest, and ignores approval dates.
func (f *Found) findGaps(b *definition.Baseline, rules hostRules) evidenceGaps {
	gaps := evidenceGaps{noneClassifies: !f.Classifies()}
	undated := func(string, time.Time) time.Time { return time.Time{} }

	for _, p := range f.Newest() {
		var sources []*Source
		for _, o := range f.offers(p, undated) {
			if o.namedIn(b.Rejected, p) {
				continue
			}
			if o.selectedBy(b.Approved, p) || f.rulesApprove(rules, p, o) {
				break // this offer is or will be approved, and supersedes the older ones
			}
			gaps.unrated = append(gaps.unrated, f.unratedAdvisories(rules, p, o)...)

			switch {
			case slices.ContainsFunc(o.Sources, classifies):
				// The source would have marked a security update.
			case !f.matchesAny(rules.needAdvisories, p, o, Fix{}, advisoryKeys...):
				// Every rule also fails on a filter such as the package's name, so no advisory
				// could get this update approved.
			case p.ThirdParty && !gaps.noneClassifies:
				// The distribution's packages can be assessed, so this gets a note instead of a doubt.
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

// rulesApprove reports whether a rule matches an offer as a plain update, or for a security fix.
func (f *Found) rulesApprove(rules hostRules, p *patchspec.Package, o *offer) bool {
	if f.matchesAny(rules.plain, p, o, Fix{}) {
		return true
	}
	return slices.ContainsFunc(o.grounds, func(fix Fix) bool {
		return fix.Classification == patchspec.SecurityClass && f.matchesAny(rules.needAdvisories, p, o, fix)
	})
}

// unratedAdvisories returns the security advisories of an offer that have no severity, and that
// pass all other filters of some rule.
func (f *Found) unratedAdvisories(rules hostRules, p *patchspec.Package, o *offer) (ids []string) {
	for _, fix := range o.grounds {
		isSecurityAdvisory := fix.Classification == patchspec.SecurityClass && len(fix.IDs) > 0
		unrated := isSecurityAdvisory && SeverityRank(fix.Severity) == 0
		if unrated && f.matchesAny(rules.needAdvisories, p, o, fix, "SEVERITY") {
			ids = append(ids, fix.IDs[0]) // the remaining IDs are its CVEs
		}
	}
	return ids
}

// matchesAny reports whether an offer passes the filters of some rule, except those with an ignored key.
func (f *Found) matchesAny(rules [][]definition.Filter, p *patchspec.Package, o *offer, fix Fix, ignore ...string) bool {
	ignored := func(filter definition.Filter) bool { return slices.Contains(ignore, filter.Key) }
	for _, filters := range rules {
		filters = slices.DeleteFunc(slices.Clone(filters), ignored)
		if f.matches(filters, p, &o.Update, &fix) {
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
