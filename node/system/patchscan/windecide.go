package patchscan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
	"fleet/node/system/wua"
)

// WindowsScan compares the result of one Windows Update search with a baseline. Approval works as
// for packages, but updates are related by supersedence instead of by version: March's cumulative
// update lists February's as superseded. A host that lacks both needs only the later one, so the
// report omits February's, unless March's will not be installed.
type WindowsScan struct {
	*Found
	source   WindowsSource
	search   *wua.Result
	baseline *definition.Baseline
	now      time.Time
	all      []*assessed
}

// assessed is an update with the baseline's verdict.
type assessed struct {
	*wua.Update
	verdict
	patch      patchspec.Patch
	successors []*assessed // updates that supersede this one, directly or indirectly
	redundant  bool        // a successor takes its place in the report
}

// NewWindowsScan judges the updates of a search by a baseline, and adds them to f.
func NewWindowsScan(f *Found, source WindowsSource, search *wua.Result, b *definition.Baseline, now time.Time) *WindowsScan {
	s := &WindowsScan{Found: f, source: source, search: search, baseline: withWindowsDefaults(*b), now: now}
	byID := map[string]*assessed{}
	for _, u := range search.Updates {
		a := &assessed{Update: u, verdict: s.judge(u)}
		byID[u.ID] = a
		s.all = append(s.all, a)
		f.standalone = append(f.standalone, a.offer)
	}

	for _, a := range s.all {
		a.addAsSuccessor(byID)
	}
	return s
}

// addAsSuccessor adds a to the successors of every update that it supersedes, directly or indirectly.
func (a *assessed) addAsSuccessor(byID map[string]*assessed) {
	seen := map[string]bool{a.ID: true} // the chains can have cycles
	queue := slices.Clone(a.Supersedes)
	for len(queue) > 0 {
		old := byID[queue[0]] // nil if the search did not return it
		queue = queue[1:]
		if old == nil || seen[old.ID] {
			continue
		}

		seen[old.ID] = true
		old.successors = append(old.successors, a)
		queue = append(queue, old.Supersedes...)
	}
}

// withWindowsDefaults makes each rule complete. As in SSM, a rule covers only the operating
// system unless it names a patch set, and EnableNonSecurity is only for Linux.
func withWindowsDefaults(b definition.Baseline) *definition.Baseline {
	b.Rules = slices.Clone(b.Rules)
	for i := range b.Rules {
		r := &b.Rules[i]
		r.NonSecurity = true
		r.Filters = slices.Concat(b.Global, r.Filters)
		if len(withKeys(r.Filters, "PATCH_SET")) == 0 {
			r.Filters = append(r.Filters, definition.Filter{Key: "PATCH_SET", Values: []string{"OS"}})
		}
	}
	b.Global = nil
	return &b
}

// describe returns what a baseline's filters and lists see of an update.
func (s *WindowsScan) describe(u *wua.Update) Fix {
	ids := slices.Concat([]string{u.ID}, u.KBs, u.Bulletins, u.CVEs)
	for _, kb := range u.KBs {
		ids = append(ids, "KB"+kb)
	}

	// Baselines use SSM's product names, such as WindowsServer2022, which have no spaces. Microsoft
	// calls that release "Microsoft Server operating system-21H2", so an update of the operating
	// system also matches the name of this host's product.
	set := "APPLICATION"
	families := slices.Clone(u.Families)
	products := slices.Clone(u.Products)
	for _, name := range u.Products {
		products = append(products, strings.ReplaceAll(name, " ", ""))
	}
	if !u.Application {
		set = "OS"
		products = append(products, s.Product)
		families = append(families, "Windows")
	}

	return Fix{
		Classification: u.Classification,
		Severity:       u.Severity,
		IDs:            ids,
		Released:       u.Published,
		properties: map[string][]string{
			"PATCH_SET":      {set},
			"PRODUCT":        products,
			"PRODUCT_FAMILY": families,
			"PATCH_ID":       ids,
			"CLASSIFICATION": {u.Classification},
			"MSRC_SEVERITY":  {cmp.Or(u.Severity, "Unspecified")},
		},
	}
}

// judge returns the baseline's verdict on an update. To share the rules for packages, it presents
// the update as a package with one offered version, which contains one fix.
func (s *WindowsScan) judge(u *wua.Update) verdict {
	fix := s.describe(u)
	o := &offer{
		Update:  Update{Target: UpdateTarget(u), Sources: []*Source{{Names: []string{s.source.Name()}}}},
		grounds: []Fix{fix},
		sum:     fix,
		secures: u.Classification == patchspec.WindowsSecurityClass,
	}
	switch {
	case u.Hidden:
		o.Hold = patchspec.HiddenReason
	case u.Classification == "Upgrades": // they need IUpdateInstaller4::Commit and several reboots
		o.Hold = patchspec.UpgradeReason
	}
	return s.evaluateOffer(s.baseline, &patchspec.Package{Target: o.Target}, o, s.now)
}

// Decide records the state of each update in r, and returns when the next delayed approval takes
// effect. only is the override list: if it is not empty, it determines what is installed.
func (s *WindowsScan) Decide(r *patchspec.Report, only []string) (due time.Time) {
	r.Patches = nil
	r.Counts = map[patchspec.State]int{}
	r.Pending = 0
	r.Security = patchspec.Withheld{}

	for _, a := range s.all {
		a.setState(only, s.baseline.Block)
	}

	// An update inherits the compliance level of those that it displaces from the report.
	for _, a := range s.all {
		for _, next := range a.successors {
			if next.replaces(a) {
				a.redundant = true
				next.patch.Level = patchspec.HigherLevel(next.patch.Level, a.level)
			}
		}
	}

	for _, a := range s.all {
		if a.redundant {
			continue
		}
		if !UpdatePresent(a.Update) {
			r.Pending++
			countWithheld(&r.Security, []verdict{a.verdict})
			due = earlier(due, a.due)
		}
		r.Counts[a.patch.State]++
		if a.patch.Offered != "" || !a.patch.State.Compliant() {
			r.Patches = append(r.Patches, a.patch)
		}
	}

	for _, name := range s.Unmatched(s.baseline.Approved) {
		r.Counts[patchspec.NotApplicable]++
		reason := s.source.Name() + " does not offer it to this host"
		r.Patches = append(r.Patches, patchspec.Patch{Name: name, State: patchspec.NotApplicable, Reason: reason})
	}
	return due
}

// setState fills in a.patch, the update's row in the report, without regard to supersedence.
// blockRejected is whether the baseline treats an installed but rejected update as noncompliant.
func (a *assessed) setState(only []string, blockRejected bool) {
	a.patch = patchspec.Patch{
		Name:           a.Name,
		Version:        a.Version,
		State:          patchspec.InstalledOther,
		Classification: a.Classification,
		Severity:       a.Severity,
		Level:          a.level,
	}

	p := &a.patch
	switch {
	case !UpdatePresent(a.Update):
		p.Version = "" // none is installed
		selectOffer(p, &patchspec.Package{Target: a.Target}, []verdict{a.verdict}, only, nil)
	case a.reason == patchspec.RejectedReason && blockRejected:
		p.State = patchspec.InstalledRejects
		p.Reason = "rejected, and installed"
	case a.PendingReboot:
		p.State = patchspec.PendingReboot
	case a.approved():
		p.State = patchspec.Installed
	}
	p.IDs = slices.Concat([]string{a.ID}, a.Bulletins, a.CVEs)
}

// replaces reports whether old, which a supersedes, can be left out of the report. An update
// that will not be installed never displaces one that will be.
func (a *assessed) replaces(old *assessed) bool {
	switch {
	case UpdatePresent(old.Update):
		return false
	case slices.Contains(a.successors, old):
		return false // they supersede each other, so keep both
	case UpdatePresent(a.Update) || a.patch.Wanted:
		return true
	case a.patch.Reason == patchspec.Unlisted:
		// a is approved and reported as missing, but the override list omits it. Keep old only if
		// this run installs it.
		return !old.patch.Wanted
	}
	return false
}
