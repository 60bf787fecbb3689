// Package patching scans hosts for missing patches, installs them in a rollout, and
// judges the stored results. Missing or stale evidence makes a host unknown.
package patching

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
)

// Set holds the patch state of a set of hosts.
type Set struct {
	Hosts map[fleet.NodeID]*Host
	Notes []string // warnings for the user

	At  string    // the past day whose results Load reads, as 2006-01-02; empty is now
	Now time.Time // the current time

	// Selection is where the hosts came from. If it is set, Scan and Prepare leave out
	// the hosts on which the caller's roles do not allow their command.
	Selection *targets.Selection

	// Brief makes Load skip the lists of patches, which verdicts do not depend on.
	Brief bool

	// Scanned, if it is set, receives each host whose scan has ended.
	Scanned func(*Host)
	// Delayed, if it is set, receives what a host is waiting for. It may be called from another goroutine.
	Delayed func(host, why string)
	// RunID identifies the last installation that this client has driven.
	RunID string

	need     []policy.Request // permissions that the scan or installation requires
	nodes    []fleet.NodeView
	baseline string // the baseline that the operator specified, if any
}

// NewSet returns a set of hosts without results.
func NewSet(nodes []fleet.NodeView, now time.Time) *Set {
	p := &Set{Hosts: map[fleet.NodeID]*Host{}, Now: now, nodes: nodes}
	for _, n := range nodes {
		p.Hosts[n.InstanceId] = newHost(n)
	}
	return p
}

// Sorted returns the hosts sorted by name.
func (set *Set) Sorted() []*Host {
	return slices.SortedFunc(maps.Values(set.Hosts), func(a, b *Host) int {
		return cmp.Or(nodeset.Compare(a.Name, b.Name), cmp.Compare(a.InstanceId, b.InstanceId))
	})
}

// Missing is a patch and the hosts that are missing it.
type Missing struct {
	patchspec.Patch
	Hosts []string
}

// Patches groups hosts by missing patch. Critical patches come first, then those missing the longest.
func (set *Set) Patches(states ...patchspec.State) []*Missing {
	by := map[string]*Missing{}
	for _, h := range set.Sorted() {
		if h.Report == nil {
			continue
		}
		for _, one := range h.Report.Of(states...) {
			if one.State == patchspec.InstalledRejects {
				one.Offered = "" // the state is that of the installed version
			}

			key := strings.Join([]string{one.Name, cmp.Or(one.Offered, one.Version), string(one.State), one.Reason}, "\n")
			if by[key] == nil {
				by[key] = &Missing{Patch: one}
			}
			m := by[key]
			m.Hosts = append(m.Hosts, h.Name)
			if one.Since.Before(m.Since) {
				m.Since = one.Since
			}
		}
	}

	rank := func(m *Missing) int {
		switch {
		case m.Critical():
			return 0
		case m.Security():
			return 1
		}
		return 2
	}
	return slices.SortedFunc(maps.Values(by), func(a, b *Missing) int {
		return cmp.Or(
			cmp.Compare(rank(a), rank(b)),
			a.Since.Compare(b.Since),
			strings.Compare(a.Name, b.Name),
			strings.Compare(a.Reason, b.Reason),
		)
	})
}

// Sums holds the host counts for the summary line.
type Sums struct {
	Compliant int `json:"Compliant"`
	Missing   int `json:"Missing"`  // non-compliant hosts, including those in PendingReboot
	Critical  int `json:"Critical"` // hosts with missing critical patches
	Unknown   int `json:"Unknown"`

	PendingReboot int `json:"PendingReboot,omitempty"` // hosts that need only a reboot or a restart of services
}

// String returns the summary line, in which each host is counted once.
func (s Sums) String() string {
	text := fmt.Sprintf("hosts: %d compliant, %d missing (%d critical), %d unknown",
		s.Compliant, s.Missing-s.PendingReboot, s.Critical, s.Unknown)
	if s.PendingReboot > 0 {
		text += fmt.Sprintf(", %d pending a reboot or restart", s.PendingReboot)
	}
	return text
}

// Sums counts the hosts by verdict.
func (set *Set) Sums() (s Sums) {
	for _, h := range set.Hosts {
		switch h.Verdict() {
		case Unknown:
			s.Unknown++
		case Compliant:
			s.Compliant++
		default:
			s.Missing++
			counts := h.Report.Counts
			outstanding := counts[patchspec.Missing] + counts[patchspec.Failed] + counts[patchspec.InstalledRejects]
			if h.Report.Error == "" && outstanding == 0 && len(h.Report.Stopped) == 0 {
				s.PendingReboot++
			}
			if slices.ContainsFunc(h.Report.Of(patchspec.Missing, patchspec.Failed), func(p patchspec.Patch) bool { return p.Critical() }) {
				s.Critical++
			}
		}
	}
	return s
}

// Unmatched returns the patterns of Options.Only that match on no host. Matching on only
// some hosts is normal: not every host has every package.
func (set *Set) Unmatched() (patterns []string) {
	hosts := 0
	misses := map[string]int{}
	for _, h := range set.Hosts {
		if h.Report != nil && h.Report.Product != "" {
			hosts++
			for _, pattern := range h.Report.Unmatched {
				misses[pattern]++
			}
		}
	}

	for _, pattern := range slices.Sorted(maps.Keys(misses)) {
		if misses[pattern] >= hosts {
			patterns = append(patterns, pattern)
		}
	}
	return patterns
}
