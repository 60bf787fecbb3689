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
		if own, ok := t[line[:i]]; !ok || at.Before(own) {
			t[line[:i]] = at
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
		for _, k := range known[id] {
			offered := slices.ContainsFunc(f.updates[id], func(u update) bool { return f.compare(u.version, k.Version) >= 0 })
			switch {
			case slices.ContainsFunc(f.fixes[id], func(x fix) bool { return x.version == k.Version }):
			case snapshot && !offered && f.compare(k.Version, p.version) > 0:
				next[id] = append(next[id], k)
			default:
				f.fixes[id] = append(f.fixes[id], fix{name: p.name, version: k.Version, origin: k.Origin, classification: security})
			}
		}
		for _, x := range f.fixes[id] {
			if len(x.ids) == 0 && x.classification == security && f.compare(x.version, p.version) >= 0 {
				next[id] = append(next[id], knownFix{x.version, x.origin})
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

func (f *found) approve(b *definition.Baseline, p *pkg, o *offer, now time.Time) verdict {
	v := verdict{offer: o, reason: unapproved}
	if o.named(b.Rejected, p) {
		return verdict{offer: o, reason: rejected}
	}
	if o.chosen(b.Approved, p) {
		return verdict{offer: o, level: cmp.Or(b.Level, "UNSPECIFIED")}
	}
	for _, x := range o.grounds {
		for _, r := range b.Rules {
			// A rule that names a classification needs no EnableNonSecurity.
			if x.classification != security && !r.NonSecurity && len(withKeys(r.Filters, "CLASSIFICATION")) == 0 ||
				!f.matches(slices.Concat(b.Global, r.Filters), p, &o.update, &x) || !r.Until.IsZero() && !x.released.Before(r.Until) {
				continue
			}
			if from := x.released.AddDate(0, 0, r.AfterDays); r.AfterDays > 0 && now.Before(from) {
				v.due = earlier(v.due, from)
				v.reason = approvedFromPrefix + v.due.Format(time.DateOnly) + " on"
				continue
			}
			v.level = higherLevel(v.level, cmp.Or(r.Level, "UNSPECIFIED"))
		}
	}
	if v.level != "" {
		v.reason, v.due = "", time.Time{}
	}
	return v
}

// earlier returns the earlier of two times, ignoring a zero time.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// higherLevel returns the higher of two compliance levels, ignoring "".
func higherLevel(a, b string) string {
	if a == "" || b != "" && slices.Index(definition.Levels, b) < slices.Index(definition.Levels, a) {
		return b
	}
	return a
}

// decide gives each package its state in r and brings seen up to date. It returns when
// the next waiting update of an otherwise compliant package is approved.
func (f *found) decide(r *Report, b *definition.Baseline, only []string, seen times, now time.Time) (due time.Time) {
	r.Patches, r.Counts, r.Pending, r.Security = nil, map[State]int{}, 0, Withheld{}
	offered := times{}
	for _, p := range f.newest() {
		var all []verdict
		for _, o := range f.offers(p, func(version string) time.Time {
			key := p.id() + " " + version
			offered[key] = cmp.Or(seen[key], now)
			return offered[key]
		}) {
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
		for _, v := range all {
			if patch.State != Missing {
				due = earlier(due, v.due)
			}
		}
		if b.Block && patch.State != Missing && named(b.Rejected, p.target, nil) {
			patch.State, patch.Reason = InstalledRejects, "rejected, and installed"
		}
		if p.broken != "" {
			patch.State, patch.Reason = Failed, p.broken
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
	clear(seen)
	maps.Copy(seen, offered)
	return due
}

// choose picks the offer to install or, if there is none, the most relevant one to report. As
// in SSM, a non-empty override list (only) determines what is installed, and other approved
// patches stay missing.
func (patch *Patch) choose(p *pkg, all []verdict, only []string, like *reference) {
	selected := func(v verdict) bool { return like != nil && like.selects(p, v) || v.chosen(only, p) }
	rank := func(v verdict) int {
		listed, approved, free := selected(v), v.level != "", v.hold == ""
		return slices.Index([]bool{listed && free, listed, approved && free, approved, v.secures, !v.due.IsZero(), true}, true)
	}
	v := slices.MinFunc(all, func(a, b verdict) int { return cmp.Compare(rank(a), rank(b)) }) // the newest wins a tie
	patch.Offered, patch.Classification, patch.Severity, patch.IDs, patch.Since = v.version, v.sum.classification, v.sum.severity, v.sum.ids, v.sum.released
	if v.id() != p.id() {
		patch.Replacement = v.id()
	}
	if len(v.sources) > 0 {
		patch.Repository = v.sources[0].names[0]
	} else if like != nil && patch.Classification != security {
		patch.Classification = "" // no current index classifies this version
	}
	listed := selected(v)
	if v.level == "" && !listed {
		patch.State, patch.Reason = InstalledOther, v.reason
		return
	}
	patch.State, patch.Reason, patch.Level = Missing, v.hold, "UNSPECIFIED"
	for _, other := range all {
		patch.Level = higherLevel(patch.Level, other.level)
	}
	if like != nil && v.reason == rejected {
		patch.Reason = rejected
	}
	if (len(only) > 0 || like != nil) && !listed {
		patch.Reason = cmp.Or(v.hold, Unlisted)
	}
	patch.selected = listed || len(only) == 0 && like == nil
	patch.wanted = patch.Reason == "" // even if the current version is only partly installed
}

// count counts a package as withheld, by reason, if its newest security fix is in no offer
// that is both approved and installable.
func (w *Withheld) count(all []verdict) {
	i := slices.IndexFunc(all, func(v verdict) bool { return v.secures || v.level != "" && v.hold == "" })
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
	case v.level == "":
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
		own := withKeys(slices.Concat(b.Global, r.Filters), "PRODUCT", "PRIORITY", "SECTION", "NAME", "ARCH")
		return f.matches(own, p, &update{target: p.target}, &fix{})
	})
}

// target is the version that a patch installs.
func (patch *Patch) target() target {
	name, arch := splitID(cmp.Or(patch.Replacement, patch.Name))
	return target{name, arch, patch.Offered}
}
