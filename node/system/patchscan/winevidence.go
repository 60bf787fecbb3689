package patchscan

// A scan compares the updates that a source lists with a baseline, whose rules approve some of them.
// The source is Microsoft's service, a WSUS server, or an offline catalog file.
//
// A scan also finds nothing missing if the source is outdated, or if the rules cannot match. Such a
// finding is a "doubt", and keeps the host from being reported as compliant. A note is only displayed.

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

	s.noteLicenseTerms(note)
	return slices.Concat(doubts, s.sourceDoubts(note), s.ruleDoubts(note), s.metadataDoubts())
}

// noteLicenseTerms names the updates whose license terms an installation would accept. It skips
// superseded (redundant) updates, and those of an offline catalog, which has no files to install.
func (s *WindowsScan) noteLicenseTerms(note func(string, ...any)) {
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
}

// sourceDoubts checks whether the update source is stale, based on the date of its newest
// security update for this Windows release. The catalog file's modification time would not
// work: copying changes it, and it does not reveal that a release is out of support.
func (s *WindowsScan) sourceDoubts(note func(string, ...any)) []string {
	var newest time.Time
	for _, a := range s.all {
		isOSSecurityUpdate := a.secures && !a.Application
		if isOSSecurityUpdate && a.Published.After(newest) {
			newest = a.Published
		}
	}

	name := s.source.Name()
	if newest.IsZero() {
		// Microsoft's own service withholds nothing, but need not list installed updates. If it lists
		// any update at all, a lack of security updates only means that none is missing.
		isMicrosoft := !s.source.Offline() && !s.source.WSUS
		if isMicrosoft && len(s.all) > 0 {
			return nil
		}
		return []string{fmt.Sprintf("%s lists no security update for %s, installed or not; %s", name, s.Product, s.sourceRemedy())}
	}

	// An offline catalog changes only when someone replaces the file, so its age is always reported.
	age := fmt.Sprintf("the newest security update for %s in %s is from %s", s.Product, name, newest.Format(time.DateOnly))
	old := s.now.Sub(newest) > maxSecurityAge
	switch {
	case old && s.source.Offline():
		return []string{age + "; " + s.sourceRemedy()}
	case old || s.source.Offline():
		note("%s", age)
	}
	return nil
}

// sourceRemedy returns the advice for a source that lacks recent security updates.
func (s *WindowsScan) sourceRemedy() string {
	const checkSupport = "check that this release of Windows is still supported"
	switch {
	case s.source.Offline():
		return "replace " + s.source.Catalogue + ", and " + checkSupport
	case s.source.WSUS:
		return "synchronize the product in WSUS and approve its updates for this host"
	}
	return checkSupport
}

// ruleDoubts finds rules that do not fit the host or its source.
func (s *WindowsScan) ruleDoubts(note func(string, ...any)) (doubts []string) {
	anyRuleApplies := false
	for i, r := range s.baseline.Rules {
		if !s.selectsHostProduct(r.Filters) {
			note("rule %d of the baseline matches no product that %s lists for this host", i+1, s.source.Name())
			continue
		}
		anyRuleApplies = true

		if s.source.Offline() && s.selectsNonSecurity(r.Filters) {
			const text = "rule %d approves non-security updates, which %s does not list; limit it to %s, or use WSUS"
			doubts = append(doubts, fmt.Sprintf(text, i+1, CatalogueFile, patchspec.WindowsSecurityClass))
		}
	}

	if len(s.baseline.Rules) > 0 && !anyRuleApplies {
		doubts = append(doubts, fmt.Sprintf("no rule of the baseline applies to Product %s; add one", s.Product))
	}
	return doubts
}

// selectsHostProduct reports whether a rule's filters select this host's Windows release, or the
// product of any update that the search found.
func (s *WindowsScan) selectsHostProduct(filters []definition.Filter) bool {
	selects := func(u *wua.Update) bool {
		return s.passesFilters(u, filters, "PATCH_SET", "PRODUCT", "PRODUCT_FAMILY")
	}
	osUpdate := &wua.Update{Application: false} // describe gives it the product name of this host
	return selects(osUpdate) || slices.ContainsFunc(s.search.Updates, selects)
}

// selectsNonSecurity reports whether a rule's filters let any kind of non-security update pass. It
// tries a sample of each classification, without a security rating.
func (s *WindowsScan) selectsNonSecurity(filters []definition.Filter) bool {
	for _, class := range definition.WindowsClassifications {
		if class == patchspec.WindowsSecurityClass {
			continue
		}
		sample := &wua.Update{Classification: class}
		if s.passesFilters(sample, filters, "CLASSIFICATION", "MSRC_SEVERITY") {
			return true
		}
	}
	return false
}

// passesFilters reports whether u passes those filters that have one of the keys.
func (s *WindowsScan) passesFilters(u *wua.Update, filters []definition.Filter, keys ...string) bool {
	// matches also takes a Linux package and its update. On Windows, it reads only the Fix.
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
