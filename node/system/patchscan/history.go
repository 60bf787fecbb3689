package patchscan

// This file has the two things that a patch scan remembers from earlier scans, because repositories
// do not always publish them: when each version appeared, which starts a baseline's waiting period,
// and which versions were security fixes.

import (
	"slices"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
)

// FirstSeen is when the host first saw each version, by "name.arch version".
type FirstSeen map[string]time.Time

// Learn merges earlier first-seen times from other hosts. seen holds rows of the AskFirstSeen query,
// such as "openssl.amd64 3.0.17-1 2026-12-01T09:00:00Z".
func (s FirstSeen) Learn(seen []string) {
	for _, line := range seen {
		lastSpace := strings.LastIndexByte(line, ' ')
		if lastSpace < 0 {
			continue
		}
		key, timestamp := line[:lastSpace], line[lastSpace+1:]
		at, err := time.Parse(time.RFC3339, timestamp)
		if err != nil {
			continue // malformed: keep this host's own time
		}

		if own, ok := s[key]; !ok || at.Before(own) {
			s[key] = at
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
		if fixes := f.recallPackage(p, known[p.ID()], snapshot); len(fixes) > 0 {
			next[p.ID()] = append(next[p.ID()], fixes...)
		}
	}
	return next
}

// recallPackage is Recall for one installed package.
func (f *Found) recallPackage(p *patchspec.Package, known []KnownFix, snapshot bool) (toStore []KnownFix) {
	id := p.ID()
	for _, old := range known {
		if slices.ContainsFunc(f.Fixes[id], func(fix Fix) bool { return fix.Version == old.Version }) {
			continue // a source still has it
		}
		if snapshot && !f.hasOrCanReach(p, old.Version) {
			toStore = append(toStore, old)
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
		isSecurityWithoutAdvisory := len(fix.IDs) == 0 && fix.Classification == patchspec.SecurityClass
		if isSecurityWithoutAdvisory && fix.Name == p.Name && f.Compare(fix.Version, p.Version) >= 0 {
			toStore = append(toStore, KnownFix{Version: fix.Version, Origin: fix.Origin})
		}
	}
	return toStore
}

// hasOrCanReach reports whether a version of p, or a later one, is installed or available.
func (f *Found) hasOrCanReach(p *patchspec.Package, version string) bool {
	if f.Compare(version, p.Version) <= 0 {
		return true
	}
	return slices.ContainsFunc(f.Updates[p.ID()], func(u Update) bool { return f.Compare(u.Version, version) >= 0 })
}
