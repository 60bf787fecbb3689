package patchscan

// This file compares a host's packages with a patch baseline. Each available version of a package
// is an offer. The baseline gives each offer a verdict (evaluateOffer), and the best-ranked offer
// determines the package's state in the report (selectOffer).
//
// Two things can take the baseline's place in selecting what is installed: an override list of
// patches (only), and reference hosts whose versions this host should match (like).

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// FirstSeen is when the host first saw each version, by "name.arch version".
type FirstSeen map[string]time.Time

// Learn merges earlier first-seen times from other hosts. seen holds rows of the AskFirstSeen query,
// such as "openssl.amd64 3.0.17-1 2026-12-01T09:00:00Z".
func (t FirstSeen) Learn(seen []string) {
	for _, line := range seen {
		i := strings.LastIndexByte(line, ' ')
		at, err := time.Parse(time.RFC3339, line[i+1:])
		if err != nil || i < 0 {
			continue // malformed: keep this host's own time
		}

		key := line[:i]
		if own, ok := t[key]; !ok || at.Before(own) {
			t[key] = at
		}
	}
}

// KnownFix is a version that a security source once offered.
type KnownFix struct {
	Version string `json:"Version"`
	Origin  string `json:"Origin,omitempty"`
}

// Recall adds the security fixes that earlier scans found (known) to f.Fixes, and returns those to
// store for the next scan. A fix without an advisory is recognized only because a security source
// offers it, and a point release moves it to another source. The installed fix is stored too, in
// case the package is downgraded.
//
// snapshot means that the host uses a frozen copy of its repositories. A known fix that is neither
// in that copy nor installed is newer than the copy, so it is stored again but not reported.
func (f *Found) Recall(known map[string][]KnownFix, snapshot bool) map[string][]KnownFix {
	next := map[string][]KnownFix{}
	for _, p := range f.Newest() {
		id := p.ID()
		for _, old := range known[id] {
			if slices.ContainsFunc(f.Fixes[id], func(fix Fix) bool { return fix.Version == old.Version }) {
				continue // a source still has it
			}

			offered := slices.ContainsFunc(f.Updates[id], func(u Update) bool { return f.Compare(u.Version, old.Version) >= 0 })
			installed := f.Compare(old.Version, p.Version) <= 0
			if snapshot && !offered && !installed {
				next[id] = append(next[id], old)
				continue
			}
			f.Fixes[id] = append(f.Fixes[id], Fix{
				Name:           p.Name,
				Version:        old.Version,
				Origin:         old.Origin,
				Classification: patchspec.SecurityClass,
			})
		}

		for _, fix := range f.Fixes[id] {
			knownBySource := len(fix.IDs) == 0 && fix.Classification == patchspec.SecurityClass
			if knownBySource && f.Compare(fix.Version, p.Version) >= 0 {
				next[id] = append(next[id], KnownFix{Version: fix.Version, Origin: fix.Origin})
			}
		}
	}
	return next
}

// verdict is a baseline's decision on an offer.
type verdict struct {
	*offer
	level  string    // compliance level; empty unless approved
	reason string    // why it is not approved
	due    time.Time // when a delayed approval takes effect
}

// approved reports whether the baseline approves the offer now.
func (v verdict) approved() bool { return v.level != "" }

// installable reports whether nothing on the host prevents installing the offer.
func (v verdict) installable() bool { return v.Hold == "" }

// evaluateOffer judges an offer by a baseline. Its list of rejected patches takes precedence over its
// list of approved ones, and both take precedence over its rules.
func (f *Found) evaluateOffer(b *definition.Baseline, p *patchspec.Package, o *offer, now time.Time) verdict {
	if o.namedIn(b.Rejected, p) {
		return verdict{offer: o, reason: patchspec.RejectedReason}
	}
	if o.selectedBy(b.Approved, p) {
		return verdict{offer: o, level: cmp.Or(b.Level, "UNSPECIFIED")}
	}

	// Rules select fixes, not versions. The offer's grounds are the fixes for which it can be
	// approved, so try each of them against each rule.
	var level string
	var due time.Time
	reason := patchspec.UnapprovedReason
	for _, fix := range o.grounds {
		for _, rule := range b.Rules {
			if !ruleAdmits(&rule, &fix) {
				continue
			}
			filters := slices.Concat(b.Global, rule.Filters)
			if !f.matches(filters, p, &o.Update, &fix) {
				continue
			}

			approvedFrom := fix.Released.AddDate(0, 0, rule.AfterDays)
			if rule.AfterDays > 0 && now.Before(approvedFrom) {
				due = earlier(due, approvedFrom)
				reason = patchspec.ApprovedFromPrefix + due.Format(time.DateOnly) + " on"
				continue
			}
			level = patchspec.HigherLevel(level, cmp.Or(rule.Level, "UNSPECIFIED"))
		}
	}

	// One approval is enough, even if other rules or fixes are still waiting.
	if level != "" {
		return verdict{offer: o, level: level}
	}
	return verdict{offer: o, reason: reason, due: due}
}

// ruleAdmits reports whether a fix passes a rule's EnableNonSecurity and ApproveUntilDate.
func ruleAdmits(rule *definition.Rule, fix *Fix) bool {
	// A rule that names a classification needs no EnableNonSecurity.
	securityOnly := !rule.NonSecurity && len(withKeys(rule.Filters, "CLASSIFICATION")) == 0
	if securityOnly && fix.Classification != patchspec.SecurityClass {
		return false
	}
	return rule.Until.IsZero() || fix.Released.Before(rule.Until)
}

// earlier returns the earlier of two times, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Decide gives each package its state in r and brings seen up to date. It returns when
// the next waiting update of an otherwise compliant package is approved.
func (f *Found) Decide(r *patchspec.Report, b *definition.Baseline, only []string, seen FirstSeen, now time.Time) (due time.Time) {
	r.Patches = nil
	r.Counts = map[patchspec.State]int{}
	r.Pending = 0
	r.Security = patchspec.Withheld{}

	// A rule's waiting period starts at a version's release or, if that date is not published, when
	// the host first saw it. Each lookup also adds the version to offered, which replaces seen below.
	offered := FirstSeen{}
	for _, p := range f.Newest() {
		firstSeen := func(version string) time.Time {
			key := p.ID() + " " + version
			offered[key] = cmp.Or(seen[key], now)
			return offered[key]
		}
		var verdicts []verdict
		for _, o := range f.offers(p, firstSeen) {
			verdicts = append(verdicts, f.evaluateOffer(b, p, o, now))
		}

		if len(verdicts) > 0 {
			r.Pending++
			countWithheld(&r.Security, verdicts)
		}

		patch, nextApproval := f.decidePackage(b, p, verdicts, only)
		due = earlier(due, nextApproval)

		r.Counts[patch.State]++
		if patch.Offered != "" || !patch.State.Compliant() {
			r.Patches = append(r.Patches, patch)
		}
	}

	for _, name := range f.Unmatched(b.Approved) {
		r.Counts[patchspec.NotApplicable]++
		r.Patches = append(r.Patches, patchspec.Patch{
			Name:   name,
			State:  patchspec.NotApplicable,
			Reason: "nothing on this host has this name",
		})
	}

	// Forget the versions that are no longer offered.
	clear(seen)
	maps.Copy(seen, offered)
	return due
}

// decidePackage returns the state of a package, given the verdicts on its offers. Unless an update
// is already missing, it also returns when the next waiting offer is approved.
func (f *Found) decidePackage(
	b *definition.Baseline, p *patchspec.Package, verdicts []verdict, only []string,
) (patch patchspec.Patch, due time.Time) {
	patch = patchspec.Patch{Name: p.ID(), Version: p.Version, State: patchspec.Installed, InstalledTime: p.InstalledTime}
	if len(verdicts) > 0 {
		selectOffer(&patch, p, verdicts, only, f.Like)
	} else if !f.covers(b, p) {
		patch.State = patchspec.InstalledOther
	}

	if patch.State != patchspec.Missing {
		for _, v := range verdicts {
			due = earlier(due, v.due)
		}
		if b.Block && patchspec.MatchesList(b.Rejected, p.Target, nil) {
			patch.State = patchspec.InstalledRejects
			patch.Reason = "rejected, and installed"
		}
	}
	if p.Broken != "" {
		patch.State = patchspec.Failed
		patch.Reason = p.Broken
	}
	return patch, due
}

// Ranks of a package's offers, best first.
const (
	rankListedInstallable = iota
	rankListed
	rankApprovedInstallable
	rankApproved
	rankSecurity
	rankWaiting
	rankOther
)

// rank returns the offer's rank. listed is whether the override list or the reference hosts select it.
func (v verdict) rank(listed bool) int {
	switch {
	case listed && v.installable():
		return rankListedInstallable
	case listed:
		return rankListed
	case v.approved() && v.installable():
		return rankApprovedInstallable
	case v.approved():
		return rankApproved
	case v.secures:
		return rankSecurity
	case !v.due.IsZero():
		return rankWaiting
	}
	return rankOther
}

// selectOffer picks the offer to install or, if there is none, the most relevant one to report. As
// in SSM, a non-empty override list (only) determines what is installed, and other approved
// patches stay missing.
func selectOffer(patch *patchspec.Patch, p *patchspec.Package, all []verdict, only []string, like *patchspec.Reference) {
	isListed := func(v verdict) bool {
		if like != nil && referenceSelects(like, p, v) {
			return true
		}
		return v.selectedBy(only, p)
	}

	// The newest offer comes first, and so wins a tie.
	best := slices.MinFunc(all, func(a, b verdict) int {
		return cmp.Compare(a.rank(isListed(a)), b.rank(isListed(b)))
	})
	setOffer(patch, p, best.offer)
	if like != nil && len(best.Sources) == 0 && patch.Classification != patchspec.SecurityClass {
		patch.Classification = "" // no current index classifies this version
	}

	listed := isListed(best)
	if !best.approved() && !listed {
		patch.State = patchspec.InstalledOther
		patch.Reason = best.reason
		return
	}

	// The package is as urgent as the most urgent of its approved offers, whichever is installed.
	patch.State = patchspec.Missing
	patch.Level = "UNSPECIFIED"
	for _, v := range all {
		patch.Level = patchspec.HigherLevel(patch.Level, v.level)
	}

	// From here on, Reason is why the missing patch will not be installed, or empty if it will be.
	overridden := len(only) > 0 || like != nil
	patch.Selected = listed || !overridden
	switch {
	case !patch.Selected:
		patch.Reason = cmp.Or(best.Hold, patchspec.Unlisted)
	case like != nil && best.reason == patchspec.RejectedReason:
		// Unlike the override list, reference hosts do not overrule a rejection.
		patch.Reason = patchspec.RejectedReason
	default:
		patch.Reason = best.Hold
	}
	patch.Wanted = patch.Reason == "" // even if the current version is only partly installed
}

// setOffer fills in the fields that describe the update of p.
func setOffer(patch *patchspec.Patch, p *patchspec.Package, o *offer) {
	patch.Offered = o.Version
	patch.Classification = o.sum.Classification
	patch.Severity = o.sum.Severity
	patch.IDs = o.sum.IDs
	patch.Since = o.sum.Released

	if o.ID() != p.ID() {
		patch.Replacement = o.ID()
	}
	if len(o.Sources) > 0 {
		patch.Repository = o.Sources[0].Names[0]
	}
}

// countWithheld counts a package as withheld, by reason, if its newest security fix is in no offer
// that is both approved and installable.
func countWithheld(w *patchspec.Withheld, all []verdict) {
	// The verdicts are sorted newest first. If a usable offer comes before the one that introduces
	// the fix, it includes that fix, and none of the cases below applies.
	i := slices.IndexFunc(all, func(v verdict) bool {
		usable := v.approved() && v.installable()
		return usable || v.secures
	})
	if i < 0 {
		return
	}

	switch v := all[i]; {
	case v.reason == patchspec.RejectedReason:
		w.Rejected++
	case v.Hold != "" && v.Hold != patchspec.UnavailableReason:
		w.Pinned++
	case !v.due.IsZero():
		w.Waiting++
	case !v.approved():
		w.Unapproved++
	}
}

// covers reports whether patches of a package would be approved, if there were any.
func (f *Found) covers(b *definition.Baseline, p *patchspec.Package) bool {
	if patchspec.MatchesList(b.Rejected, p.Target, nil) {
		return false
	}
	if patchspec.MatchesList(b.Approved, p.Target, nil) {
		return true
	}

	return slices.ContainsFunc(b.Rules, func(r definition.Rule) bool {
		// Without an update, only the filters on the package itself can be evaluated.
		own := withKeys(slices.Concat(b.Global, r.Filters), "PRODUCT", "PRIORITY", "SECTION", "NAME", "ARCH")
		return f.matches(own, p, &Update{Target: p.Target}, &Fix{})
	})
}

// referenceSelects reports whether an offer makes a package the same as on the reference hosts.
func referenceSelects(r *patchspec.Reference, p *patchspec.Package, v verdict) bool {
	want, ok := r.Of(v.Target)
	if !ok || want.Version != v.Version {
		return false
	}

	// A replacement is selected only if the reference hosts no longer have the original.
	_, kept := r.Of(p.Target)
	return v.Name == p.Name || !kept
}
