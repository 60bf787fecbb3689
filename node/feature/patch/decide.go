package patch

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
)

// security is the classification of security updates.
const security = "Security"

// times is when the host first saw each version, by "name.arch version".
type times map[string]time.Time

// learn merges earlier first-seen times from other hosts. seen holds rows of the AskFirstSeen query.
func (t times) learn(seen []string) {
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

// knownFix is a version that a security source once offered.
type knownFix struct {
	Version string `json:"Version"`
	Origin  string `json:"Origin,omitempty"`
}

// recall adds the security fixes of earlier scans, and returns those to remember. A fix
// without an advisory is known only by its source, and point releases move it elsewhere.
// The installed fix is remembered too, in case the package is downgraded.
//
// With a snapshot, a fix that it does not offer is only remembered: it is from a later date.
func (f *found) recall(known map[string][]knownFix, snapshot bool) map[string][]knownFix {
	next := map[string][]knownFix{}
	for _, p := range f.newest() {
		id := p.id()
		for _, old := range known[id] {
			if slices.ContainsFunc(f.fixes[id], func(x fix) bool { return x.version == old.Version }) {
				continue // a source still has it
			}

			offered := slices.ContainsFunc(f.updates[id], func(u update) bool { return f.compare(u.version, old.Version) >= 0 })
			installed := f.compare(old.Version, p.version) <= 0
			if snapshot && !offered && !installed {
				next[id] = append(next[id], old)
				continue
			}
			f.fixes[id] = append(f.fixes[id], fix{name: p.name, version: old.Version, origin: old.Origin, classification: security})
		}

		for _, x := range f.fixes[id] {
			knownBySource := len(x.ids) == 0 && x.classification == security
			if knownBySource && f.compare(x.version, p.version) >= 0 {
				next[id] = append(next[id], knownFix{Version: x.version, Origin: x.origin})
			}
		}
	}
	return next
}

// Reasons why an update is not installed.
const (
	heldReason         = "held on this host"
	pinnedReason       = "pinned on this host"
	unavailable        = "no source offers the fixed version"
	sourcesUnread      = "the sources could not be read"
	rejected           = "rejected"
	unapproved         = "not approved"
	Unlisted           = "not in the list of this installation"
	approvedFromPrefix = "approved from " // followed by a date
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
func (v verdict) installable() bool { return v.hold == "" }

// approve judges an offer by a baseline. Its list of rejected patches takes precedence over its
// list of approved ones, and both take precedence over its rules.
func (f *found) approve(b *definition.Baseline, p *pkg, o *offer, now time.Time) verdict {
	if o.named(b.Rejected, p) {
		return verdict{offer: o, reason: rejected}
	}
	if o.chosen(b.Approved, p) {
		return verdict{offer: o, level: cmp.Or(b.Level, "UNSPECIFIED")}
	}

	var level string
	var due time.Time
	reason := unapproved
	for _, x := range o.grounds {
		for _, rule := range b.Rules {
			if !ruleAdmits(&rule, &x) || !f.matches(slices.Concat(b.Global, rule.Filters), p, &o.update, &x) {
				continue
			}

			from := x.released.AddDate(0, 0, rule.AfterDays)
			if rule.AfterDays > 0 && now.Before(from) {
				due = earlier(due, from)
				reason = approvedFromPrefix + due.Format(time.DateOnly) + " on"
				continue
			}
			level = higherLevel(level, cmp.Or(rule.Level, "UNSPECIFIED"))
		}
	}

	// One approval is enough, even if other rules or fixes are still waiting.
	if level != "" {
		return verdict{offer: o, level: level}
	}
	return verdict{offer: o, reason: reason, due: due}
}

// ruleAdmits reports whether a fix passes a rule's EnableNonSecurity and ApproveUntilDate.
func ruleAdmits(rule *definition.Rule, x *fix) bool {
	// A rule that names a classification needs no EnableNonSecurity.
	securityOnly := !rule.NonSecurity && len(withKeys(rule.Filters, "CLASSIFICATION")) == 0
	if securityOnly && x.classification != security {
		return false
	}
	return rule.Until.IsZero() || x.released.Before(rule.Until)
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

// higherLevel returns the higher of two compliance levels, ignoring "".
func higherLevel(a, b string) string {
	if a == "" {
		return b
	}
	if b != "" && slices.Index(definition.Levels, b) < slices.Index(definition.Levels, a) {
		return b
	}
	return a
}

// decide gives each package its state in r and brings seen up to date. It returns when
// the next waiting update of an otherwise compliant package is approved.
func (f *found) decide(r *Report, b *definition.Baseline, only []string, seen times, now time.Time) (due time.Time) {
	r.Patches = nil
	r.Counts = map[State]int{}
	r.Pending = 0
	r.Security = Withheld{}

	offered := times{}
	for _, p := range f.newest() {
		firstSeen := func(version string) time.Time {
			key := p.id() + " " + version
			offered[key] = cmp.Or(seen[key], now)
			return offered[key]
		}
		var all []verdict
		for _, o := range f.offers(p, firstSeen) {
			all = append(all, f.approve(b, p, o, now))
		}

		patch := Patch{Name: p.id(), Version: p.version, State: Installed, InstalledTime: p.installed}
		if len(all) > 0 {
			patch.choose(p, all, only, f.like)
			r.Pending++
			r.Security.count(all)
		} else if !f.covers(b, p) {
			patch.State = InstalledOther
		}

		if patch.State != Missing {
			for _, v := range all {
				due = earlier(due, v.due)
			}
			if b.Block && named(b.Rejected, p.target, nil) {
				patch.State = InstalledRejects
				patch.Reason = "rejected, and installed"
			}
		}
		if p.broken != "" {
			patch.State = Failed
			patch.Reason = p.broken
		}

		r.Counts[patch.State]++
		if patch.Offered != "" || !patch.State.Compliant() {
			r.Patches = append(r.Patches, patch)
		}
	}

	for _, name := range f.unmatched(b.Approved) {
		r.Counts[NotApplicable]++
		r.Patches = append(r.Patches, Patch{Name: name, State: NotApplicable, Reason: "nothing on this host has this name"})
	}

	// Forget the versions that are no longer offered.
	clear(seen)
	maps.Copy(seen, offered)
	return due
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

// choose picks the offer to install or, if there is none, the most relevant one to report. As
// in SSM, a non-empty override list (only) determines what is installed, and other approved
// patches stay missing.
func (patch *Patch) choose(p *pkg, all []verdict, only []string, like *reference) {
	isListed := func(v verdict) bool {
		if like != nil && like.selects(p, v) {
			return true
		}
		return v.chosen(only, p)
	}

	// The newest offer comes first, and so wins a tie.
	best := slices.MinFunc(all, func(a, b verdict) int {
		return cmp.Compare(a.rank(isListed(a)), b.rank(isListed(b)))
	})
	patch.setOffer(p, best.offer)
	if like != nil && len(best.sources) == 0 && patch.Classification != security {
		patch.Classification = "" // no current index classifies this version
	}

	listed := isListed(best)
	if !best.approved() && !listed {
		patch.State = InstalledOther
		patch.Reason = best.reason
		return
	}

	patch.State = Missing
	patch.Level = "UNSPECIFIED"
	for _, v := range all {
		patch.Level = higherLevel(patch.Level, v.level)
	}

	overridden := len(only) > 0 || like != nil
	patch.selected = listed || !overridden
	switch {
	case !patch.selected:
		patch.Reason = cmp.Or(best.hold, Unlisted)
	case like != nil && best.reason == rejected:
		// Unlike the override list, reference hosts do not overrule a rejection.
		patch.Reason = rejected
	default:
		patch.Reason = best.hold
	}
	patch.wanted = patch.Reason == "" // even if the current version is only partly installed
}

// setOffer fills in the fields that describe the update of p.
func (patch *Patch) setOffer(p *pkg, o *offer) {
	patch.Offered = o.version
	patch.Classification = o.sum.classification
	patch.Severity = o.sum.severity
	patch.IDs = o.sum.ids
	patch.Since = o.sum.released

	if o.id() != p.id() {
		patch.Replacement = o.id()
	}
	if len(o.sources) > 0 {
		patch.Repository = o.sources[0].names[0]
	}
}

// count counts a package as withheld, by reason, if its newest security fix is in no offer
// that is both approved and installable.
func (w *Withheld) count(all []verdict) {
	// If a usable offer comes first, it includes the fix, and none of the cases below applies.
	i := slices.IndexFunc(all, func(v verdict) bool {
		usable := v.approved() && v.installable()
		return usable || v.secures
	})
	if i < 0 {
		return
	}

	switch v := all[i]; {
	case v.reason == rejected:
		w.Rejected++
	case v.hold != "" && v.hold != unavailable:
		w.Pinned++
	case !v.due.IsZero():
		w.Waiting++
	case !v.approved():
		w.Unapproved++
	}
}

// covers reports whether patches of a package would be approved, if there were any.
func (f *found) covers(b *definition.Baseline, p *pkg) bool {
	if named(b.Rejected, p.target, nil) {
		return false
	}
	if named(b.Approved, p.target, nil) {
		return true
	}

	return slices.ContainsFunc(b.Rules, func(r definition.Rule) bool {
		// Without an update, only the filters on the package itself can be evaluated.
		own := withKeys(slices.Concat(b.Global, r.Filters), "PRODUCT", "PRIORITY", "SECTION", "NAME", "ARCH")
		return f.matches(own, p, &update{target: p.target}, &fix{})
	})
}

// target is the version that a patch installs.
func (patch *Patch) target() target {
	name, arch := splitID(cmp.Or(patch.Replacement, patch.Name))
	return target{name, arch, patch.Offered}
}
