package patch

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/system/wua"
)

const (
	securityUpdates = "SecurityUpdates" // the Windows name of the security classification

	hiddenReason  = "hidden on this host"
	upgradeReason = "fleet does not install feature upgrades"
)

// windowsScan compares one search with a baseline. Approval works as for packages, but
// updates are related by supersedence instead of by version.
type windowsScan struct {
	*found
	wu       *windowsUpdate
	baseline *definition.Baseline
	now      time.Time
	all      []*assessed
}

// assessed is an update with the baseline's verdict.
type assessed struct {
	*wua.Update
	verdict
	patch      Patch
	successors []*assessed // updates that supersede this one, directly or indirectly
	redundant  bool        // superseded by another update
}

func newWindowsScan(f *found, wu *windowsUpdate, b *definition.Baseline, now time.Time) *windowsScan {
	s := &windowsScan{found: f, wu: wu, baseline: withWindowsDefaults(*b), now: now}
	byID := map[string]*assessed{}
	for _, u := range wu.last.Updates {
		a := &assessed{Update: u, verdict: s.judge(u)}
		byID[u.ID], s.all, f.standalone = a, append(s.all, a), append(f.standalone, a.offer)
	}
	for _, a := range s.all {
		seen := map[string]bool{a.ID: true}
		for ids := slices.Clone(a.Supersedes); len(ids) > 0; ids = ids[1:] {
			if old := byID[ids[0]]; old != nil && !seen[old.ID] {
				seen[old.ID], old.successors, ids = true, append(old.successors, a), append(ids, old.Supersedes...)
			}
		}
	}
	return s
}

// withWindowsDefaults makes each rule complete. As in SSM, a rule covers only the operating
// system unless it names a patch set, and EnableNonSecurity is only for Linux.
func withWindowsDefaults(b definition.Baseline) *definition.Baseline {
	b.Rules = slices.Clone(b.Rules)
	for i := range b.Rules {
		r := &b.Rules[i]
		r.NonSecurity, r.Filters = true, slices.Concat(b.Global, r.Filters)
		if len(withKeys(r.Filters, "PATCH_SET")) == 0 {
			r.Filters = append(r.Filters, definition.Filter{Key: "PATCH_SET", Values: []string{"OS"}})
		}
	}
	b.Global = nil
	return &b
}

// describe returns what a baseline's filters and lists see of an update.
func (s *windowsScan) describe(u *wua.Update) fix {
	ids := slices.Concat([]string{u.ID}, u.KBs, u.Bulletins, u.CVEs)
	for _, kb := range u.KBs {
		ids = append(ids, "KB"+kb)
	}
	set, products, families := "APPLICATION", slices.Clone(u.Products), slices.Clone(u.Families)
	for _, name := range u.Products {
		products = append(products, strings.ReplaceAll(name, " ", ""))
	}
	if !u.Application { // Microsoft's name for WindowsServer2022 is "Microsoft Server operating system-21H2"
		set, products, families = "OS", append(products, s.product), append(families, "Windows")
	}
	return fix{classification: u.Classification, severity: u.Severity, ids: ids, released: u.Published, properties: map[string][]string{
		"PATCH_SET": {set}, "PRODUCT": products, "PRODUCT_FAMILY": families, "PATCH_ID": ids,
		"CLASSIFICATION": {u.Classification}, "MSRC_SEVERITY": {cmp.Or(u.Severity, "Unspecified")},
	}}
}

func (s *windowsScan) judge(u *wua.Update) verdict {
	x := s.describe(u)
	o := &offer{
		update:  update{target: updateTarget(u), sources: []*source{{names: []string{s.wu.sourceName()}}}},
		grounds: []fix{x}, sum: x, secures: u.Classification == securityUpdates,
	}
	switch {
	case u.Hidden:
		o.hold = hiddenReason
	case u.Classification == "Upgrades": // they need IUpdateInstaller4::Commit and several reboots
		o.hold = upgradeReason
	}
	return s.approve(s.baseline, &pkg{target: o.target}, o, s.now)
}

// decide is found.decide for Windows.
func (s *windowsScan) decide(r *Report, only []string) (due time.Time) {
	r.Patches, r.Counts, r.Pending, r.Security = nil, map[State]int{}, 0, Withheld{}
	for _, a := range s.all {
		a.setState(only, s.baseline.Block)
	}
	for _, a := range s.all {
		for _, next := range a.successors {
			if next.replaces(a) {
				a.redundant, next.patch.Level = true, higherLevel(next.patch.Level, a.level)
			}
		}
	}
	for _, a := range s.all {
		if a.redundant {
			continue
		}
		if !present(a.Update) {
			r.Pending++
			r.Security.count([]verdict{a.verdict})
			due = earlier(due, a.due)
		}
		if r.Counts[a.patch.State]++; a.patch.Offered != "" || !a.patch.State.Compliant() {
			r.Patches = append(r.Patches, a.patch)
		}
	}
	for _, name := range s.unmatched(s.baseline.Approved) {
		r.Counts[NotApplicable]++
		r.Patches = append(r.Patches, Patch{Name: name, State: NotApplicable, Reason: s.wu.sourceName() + " does not offer it to this host"})
	}
	return due
}

func (a *assessed) setState(only []string, block bool) {
	p := &a.patch
	*p = Patch{Name: a.name, Version: a.version, State: InstalledOther, Classification: a.Classification, Severity: a.Severity, Level: a.level}
	switch {
	case !present(a.Update):
		p.Version = ""
		p.choose(&pkg{target: a.target}, []verdict{a.verdict}, only, nil)
	case a.reason == rejected && block:
		p.State, p.Reason = InstalledRejects, "rejected, and installed"
	case a.PendingReboot:
		p.State = PendingReboot
	case a.level != "":
		p.State = Installed
	}
	p.IDs = slices.Concat([]string{a.ID}, a.Bulletins, a.CVEs)
}

// replaces reports whether old, which a supersedes, can be left out of the report. An update
// that will not be installed never displaces one that is or will be approved.
func (a *assessed) replaces(old *assessed) bool {
	switch {
	case present(old.Update) || slices.Contains(a.successors, old): // if two updates supersede each other, keep both
		return false
	case present(a.Update) || a.patch.wanted:
		return true
	case a.patch.Reason == Unlisted:
		return !old.patch.wanted
	}
	return false
}
