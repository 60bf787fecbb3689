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
	"time"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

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
				continue
			}
			level = patchspec.HigherLevel(level, cmp.Or(rule.Level, "UNSPECIFIED"))
		}
	}

	switch {
	case level != "": // one approval is enough, even if other rules or fixes are still waiting
		return verdict{offer: o, level: level}
	case !due.IsZero():
		reason := patchspec.ApprovedFromPrefix + due.Format(time.DateOnly) + " on"
		return verdict{offer: o, reason: reason, due: due}
	}
	return verdict{offer: o, reason: patchspec.UnapprovedReason}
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
		firstSeen := func(version string, existedBy time.Time) time.Time {
			key := p.ID() + " " + version
			offered[key] = earlier(cmp.Or(offered[key], seen[key], now), existedBy)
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

// countWithheld counts a package as withheld, by reason, if its newest security fix is in no offer
// that is both approved and installable.
func countWithheld(w *patchspec.Withheld, all []verdict) {
	// The verdicts are sorted newest first, and an offer includes the fixes of older ones.
	for _, v := range all {
		if v.approved() && v.installable() {
			return
		}
		if v.secures { // this offer introduces the newest security fix
			countWithheldOffer(w, v)
			return
		}
	}
}

// countWithheldOffer counts an offer under the reason for which it is not installed.
func countWithheldOffer(w *patchspec.Withheld, v verdict) {
	switch {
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
