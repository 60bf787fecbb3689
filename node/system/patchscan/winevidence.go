package patchscan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/textlist"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/wua"
)

// maxSecurityAge is the longest gap between two monthly releases, plus ten days to distribute one.
const maxSecurityAge = 45 * 24 * time.Hour

// Doubts lists the reasons why the scan cannot establish compliance, even if no update is missing.
// Lesser limitations are passed to note. It must be called after Decide.
func (s *WindowsScan) Doubts(note func(format string, args ...any)) (doubts []string) {
	if err := s.search.Incomplete; err != nil {
		doubts = append(doubts, fmt.Sprintf("the search of %s is incomplete: %v", s.source.Name(), err))
	}
	if flaws := s.baseline.Flaws(); len(flaws) > 0 {
		return append(doubts, "part of the baseline can never match; correct it and scan again: "+strings.Join(flaws, "; "))
	}

	var licensed []string
	for _, a := range s.all {
		installs := a.patch.Wanted && !a.redundant && !s.source.Offline()
		if installs && a.NeedsEULA {
			licensed = append(licensed, a.Name)
		}
	}
	if len(licensed) > 0 {
		note("installing accepts the licence terms of %s", textlist.Abbreviate(licensed))
	}

	return slices.Concat(doubts, s.sourceDoubts(note), s.ruleDoubts(note), s.metadataDoubts())
}

// sourceDoubts checks whether the update source is stale, based on the date of its newest
// security update for this Windows release. The catalog file's modification time would not
// work: copying changes it, and it does not reveal that a release is out of support.
func (s *WindowsScan) sourceDoubts(note func(string, ...any)) []string {
	var newest time.Time
	for _, a := range s.all {
		if a.secures && !a.Application && a.Published.After(newest) {
			newest = a.Published
		}
	}

	name := s.source.Name()
	remedy := "check that this release of Windows is still supported"
	switch {
	case s.source.Offline():
		remedy = "replace " + s.source.Catalogue + ", and " + remedy
	case s.source.WSUS:
		remedy = "synchronize the product in WSUS and approve its updates for this host"
	case newest.IsZero() && len(s.all) > 0:
		return nil // Microsoft's own service withholds nothing, but need not list what is installed
	}

	// An offline catalog changes only when someone replaces the file, so its age is always reported.
	age := fmt.Sprintf("the newest security update for %s in %s is from %s", s.Product, name, newest.Format(time.DateOnly))
	old := s.now.Sub(newest) > maxSecurityAge
	switch {
	case newest.IsZero():
		return []string{fmt.Sprintf("%s lists no security update for %s, installed or not; %s", name, s.Product, remedy)}
	case old && s.source.Offline():
		return []string{age + "; " + remedy}
	case old || s.source.Offline():
		note("%s", age)
	}
	return nil
}

// ruleDoubts finds rules that do not fit the host or its source.
func (s *WindowsScan) ruleDoubts(note func(string, ...any)) (doubts []string) {
	applies := len(s.baseline.Rules) == 0
	for i, r := range s.baseline.Rules {
		covers := func(u *wua.Update) bool {
			return s.passesFilters(u, r.Filters, "PATCH_SET", "PRODUCT", "PRODUCT_FAMILY")
		}
		coversOS := covers(&wua.Update{}) // an empty update counts as one for this host's Windows release
		if !coversOS && !slices.ContainsFunc(s.search.Updates, covers) {
			note("rule %d of the baseline matches no product that %s lists for this host", i+1, s.source.Name())
			continue
		}
		applies = true

		approvesNonSecurity := func(class string) bool {
			sample := &wua.Update{Classification: class}
			return class != patchspec.WindowsSecurityClass && s.passesFilters(sample, r.Filters, "CLASSIFICATION", "MSRC_SEVERITY")
		}
		if s.source.Offline() && slices.ContainsFunc(definition.WindowsClassifications, approvesNonSecurity) {
			const text = "rule %d approves non-security updates, which %s does not list; limit it to %s, or use WSUS"
			doubts = append(doubts, fmt.Sprintf(text, i+1, CatalogueFile, patchspec.WindowsSecurityClass))
		}
	}

	if !applies {
		doubts = append(doubts, fmt.Sprintf("no rule of the baseline applies to Product %s; add one", s.Product))
	}
	return doubts
}

// passesFilters reports whether u passes those filters that have one of the keys.
func (s *WindowsScan) passesFilters(u *wua.Update, filters []definition.Filter, keys ...string) bool {
	// The fix has all properties of a Windows update, so there is no package or version to pass.
	fix := s.describe(u)
	return s.matches(withKeys(filters, keys...), nil, nil, &fix)
}

// metadataDoubts finds updates that may be unapproved only for lack of a rating or classification.
func (s *WindowsScan) metadataDoubts() []string {
	var unrated []string
	for _, a := range s.all {
		if UpdatePresent(a.Update) || a.redundant || a.reason != patchspec.UnapprovedReason {
			continue
		}
		mayBeSecurity := a.secures || a.Classification == ""
		if mayBeSecurity && s.approvedIfRated(a.Update) {
			unrated = append(unrated, a.Name)
		}
	}

	if len(unrated) == 0 {
		return nil
	}
	const remedy = "add Unspecified to the severity filter, or approve or reject the update"
	return []string{fmt.Sprintf("%s has no MSRC severity or no classification; %s", textlist.Abbreviate(unrated), remedy)}
}

// approvedIfRated reports whether a rule would match u as a security update with some severity.
func (s *WindowsScan) approvedIfRated(u *wua.Update) bool {
	for _, severity := range []string{"Critical", "Important", "Moderate", "Low"} {
		rated := *u
		rated.Classification = patchspec.WindowsSecurityClass
		rated.Severity = cmp.Or(u.Severity, severity)
		if s.judge(&rated).reason != patchspec.UnapprovedReason {
			return true
		}
	}
	return false
}
