package patchscan

// This file chooses among the available versions ("offers") of one package. Each offer has a verdict,
// which records whether the patch baseline approves it. Its Hold is the reason, if any, that the host
// cannot install it.
//
// An operator can override the baseline with a list of patches (only), or with reference hosts whose
// versions this host should match (like). An offer that either of them selects is "listed".

import (
	"cmp"
	"slices"

	"fleet/node/spec/patchspec"
)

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
	case v.secures: // it is the oldest offer with one of the security fixes
		return rankSecurity
	case !v.due.IsZero():
		return rankWaiting
	}
	return rankOther
}

// isListed reports whether the reference hosts or the override list select the offer.
func (v verdict) isListed(p *patchspec.Package, only []string, like *patchspec.Reference) bool {
	if like != nil && referenceSelects(like, p, v) {
		return true
	}
	return v.selectedBy(only, p)
}

// selectOffer picks the offer to install or, if there is none, the most relevant one to report. As
// in SSM, a non-empty override list (only) determines what is installed, and other approved
// patches stay missing.
func selectOffer(patch *patchspec.Patch, p *patchspec.Package, all []verdict, only []string, like *patchspec.Reference) {

	// The newest offer comes first, and so wins a tie.
	best := slices.MinFunc(all, func(a, b verdict) int {
		rankA := a.rank(a.isListed(p, only, like))
		rankB := b.rank(b.isListed(p, only, like))
		return cmp.Compare(rankA, rankB)
	})
	setOffer(patch, p, best.offer)
	if like != nil && len(best.Sources) == 0 && patch.Classification != patchspec.SecurityClass {
		patch.Classification = "" // no current index classifies this version
	}

	listed := best.isListed(p, only, like)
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

// setOffer fills in the fields that describe the update of p. o.sum merges all fixes in that update.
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
