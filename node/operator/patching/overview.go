package patching

// This file answers "are we patched, and if not, why?". Each host that is not compliant appears once,
// under its most urgent reason.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/operator"
	"fleet/node/spec/patchspec"
)

// A Trouble is a kind of reason why a host is not patched. A lower one is more urgent.
type Trouble int

// Kinds of trouble.
const (
	ServiceDown Trouble = iota
	RunFailed
	CriticalMissing
	PatchesMissing
	RejectedInstalled
	RebootNeeded
	RestartNeeded
	StateUnknown
)

// An Overview sums up the patch state of a set of hosts.
type Overview struct {
	Hosts      int
	Patched    int
	Groups     []HostGroup // the hosts that are not patched, the most urgent first
	NotCovered NotCovered
}

// A HostGroup is the hosts that have the same trouble for the same reason.
type HostGroup struct {
	Hosts   []string
	Trouble Trouble
	State   string    // such as "3 missing"
	Why     string    // such as "1 critical: openssl"
	Since   time.Time // the earliest among the hosts, or zero if none is known
}

// NotCovered counts the updates that hosts are offered and their baselines do not approve, and the
// hosts' snaps. They do not affect a verdict, so they are shown beside it.
type NotCovered struct {
	Updates  int // distinct packages
	Security int // those of them with a security fix
	Hosts    int

	Snaps     int // distinct names
	SnapHosts int
}

// Overview groups the hosts by their trouble. The set must have its lists of patches: see Set.Brief.
func (set *Set) Overview() Overview {
	o := Overview{Hosts: len(set.Hosts), NotCovered: set.notCovered()}

	type reason struct{ state, why string }
	groups := map[reason]*HostGroup{}
	for _, h := range set.Sorted() {
		if h.Verdict() == Compliant {
			o.Patched++
			continue
		}

		own := h.Trouble()
		key := reason{own.State, own.Why}
		if group := groups[key]; group != nil {
			group.Hosts = append(group.Hosts, h.Name)
			group.Since = earlier(group.Since, own.Since)
		} else {
			groups[key] = &own
		}
	}

	for group := range maps.Values(groups) {
		o.Groups = append(o.Groups, *group)
	}
	slices.SortFunc(o.Groups, func(a, b HostGroup) int {
		return cmp.Or(
			cmp.Compare(a.Trouble, b.Trouble),
			cmp.Compare(len(b.Hosts), len(a.Hosts)),
			strings.Compare(a.Why, b.Why),
			strings.Compare(a.State, b.State),
		)
	})
	return o
}

// Headline returns a text such as "41 of 48 hosts are patched".
func (o *Overview) Headline() string {
	verb := "are"
	if o.Patched == 1 || o.Hosts == 1 {
		verb = "is"
	}
	return fmt.Sprintf("%d of %s %s patched", o.Patched, operator.Count(o.Hosts, "host"), verb)
}

// Trouble returns the most urgent reason why a host is not compliant, as a group of that one host.
func (h *Host) Trouble() HostGroup {
	g := h.mostUrgentTrouble()
	g.Hosts = []string{h.Name}
	return g
}

func (h *Host) mostUrgentTrouble() HostGroup {
	if doubt := h.Doubt(); doubt != "" {
		return HostGroup{Trouble: StateUnknown, State: "unknown", Why: doubt}
	}

	r := h.Report
	switch {
	case len(r.Stopped) > 0:
		return servicesDown(r)
	case r.Counts[patchspec.Failed] > 0:
		return patchesInState(r, patchspec.Failed, RunFailed, "failed")
	case r.Error != "":
		return HostGroup{Trouble: RunFailed, State: "run failed", Why: r.Error, Since: r.Ended}
	case r.Counts[patchspec.Missing] > 0:
		return missingPatches(r)
	case r.Counts[patchspec.InstalledRejects] > 0:
		return patchesInState(r, patchspec.InstalledRejects, RejectedInstalled, "rejected")
	case len(r.Reboot)+r.Counts[patchspec.PendingReboot] > 0:
		return pendingReboot(r)
	}
	return HostGroup{Trouble: RestartNeeded, State: "restart needed", Why: nameSome(r.Restart)}
}

func servicesDown(r *patchspec.Report) HostGroup {
	names := strings.ReplaceAll(nameSome(r.Stopped), ".service ", " ")
	g := HostGroup{Trouble: ServiceDown, State: "service down", Why: names, Since: r.StoppedTime}
	if r.StoppedBy != "" {
		g.Why += fmt.Sprintf(" after run %.8s", r.StoppedBy)
	}
	return g
}

// patchesInState describes the patches of a report that have one state.
func patchesInState(r *patchspec.Report, state patchspec.State, trouble Trouble, word string) HostGroup {
	patches := r.Of(state)
	g := HostGroup{Trouble: trouble, State: fmt.Sprintf("%d %s", r.Counts[state], word), Why: namePackages(patches)}
	for _, p := range patches {
		g.Since = earlier(g.Since, p.Since)
	}
	return g
}

// missingPatches names only the critical patches, if there are any.
func missingPatches(r *patchspec.Report) HostGroup {
	g := patchesInState(r, patchspec.Missing, PatchesMissing, "missing")

	critical := slices.DeleteFunc(r.Of(patchspec.Missing), func(p patchspec.Patch) bool { return !p.Critical() })
	if len(critical) > 0 {
		g.Trouble = CriticalMissing
		g.Why = fmt.Sprintf("%d critical: %s", len(critical), namePackages(critical))
	}
	return g
}

func pendingReboot(r *patchspec.Report) HostGroup {
	pending := r.Of(patchspec.PendingReboot)
	g := HostGroup{Trouble: RebootNeeded, State: "reboot needed", Why: cmp.Or(nameSome(r.Reboot), namePackages(pending))}
	for _, p := range pending {
		g.Since = earlier(g.Since, p.InstalledTime)
	}
	return g
}

func namePackages(patches []patchspec.Patch) string {
	names := operator.Map(patches, func(p patchspec.Patch) string {
		name, _ := patchspec.SplitID(p.Name)
		return name
	})
	return nameSome(slices.Compact(slices.Sorted(slices.Values(names))))
}

// nameSome returns a text such as "a, b and 5 more".
func nameSome(names []string) string {
	const shown = 2
	if len(names) <= shown+1 {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// earlier returns the earlier of two times, of which each can be unknown.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// Age returns how long the trouble has lasted at a time, such as "9 days". It is "" if that is unknown.
func (g *HostGroup) Age(at time.Time) string {
	hours := int(at.Sub(g.Since).Hours())
	switch {
	case g.Since.IsZero():
		return ""
	case hours < 1:
		return "under an hour"
	case hours < 48:
		return operator.Count(hours, "hour")
	}
	return operator.Count(hours/24, "day")
}

func (set *Set) notCovered() (n NotCovered) {
	isSecurity := map[string]bool{} // by package
	snaps := map[string]bool{}
	for _, h := range set.Hosts {
		if h.Report == nil {
			continue
		}

		hasUpdate := false
		for _, p := range h.Report.Of(patchspec.Installed, patchspec.InstalledOther) {
			if p.Offered != "" {
				hasUpdate = true
				isSecurity[p.Name] = isSecurity[p.Name] || p.Security()
			}
		}
		if hasUpdate {
			n.Hosts++
		}

		for _, name := range h.Report.Snaps {
			snaps[name] = true
		}
		if len(h.Report.Snaps) > 0 {
			n.SnapHosts++
		}
	}

	n.Snaps = len(snaps)
	n.Updates = len(isSecurity)
	for _, security := range isSecurity {
		if security {
			n.Security++
		}
	}
	return n
}

// String returns a line for people, or "" if the baselines cover everything.
func (n NotCovered) String() string {
	var parts []string
	if n.Updates > 0 {
		updates := operator.Count(n.Updates, "update") + " on " + operator.Count(n.Hosts, "host")
		if n.Security > 0 {
			updates += fmt.Sprintf(", %d with a security fix", n.Security)
		}
		parts = append(parts, updates)
	}
	if n.Snaps > 0 {
		parts = append(parts, operator.Count(n.Snaps, "snap")+" on "+operator.Count(n.SnapHosts, "host"))
	}

	if len(parts) == 0 {
		return ""
	}
	return "not covered by the baseline: " + strings.Join(parts, "; ")
}
