package patchscan

import (
	"slices"

	"fleet/node/spec/patchspec"
)

// AddAdvisedFix records that, by an imported advisory, the version fixed of an installed package has a
// security fix. The distribution's oldest update from that version on becomes a security update, as if
// a security suite had it. Another vendor's version numbers say nothing about the fix.
func (f *Found) AddAdvisedFix(installed patchspec.Target, fixed string) {
	if f.Compare(fixed, installed.Version) <= 0 {
		return
	}

	id := installed.ID()
	var oldest Fix
	for _, u := range f.Updates[id] {
		i := slices.IndexFunc(u.Sources, f.isDistribution)
		if i < 0 || f.Compare(u.Version, fixed) < 0 {
			continue
		}
		if oldest.Version == "" || f.Compare(u.Version, oldest.Version) < 0 {
			oldest = Fix{Name: u.Name, Version: u.Version, Classification: patchspec.SecurityClass, Origin: u.Sources[i].Origin}
		}
	}

	known := slices.ContainsFunc(f.Fixes[id], func(fix Fix) bool { return fix.Version == oldest.Version })
	if oldest.Version != "" && !known {
		f.Fixes[id] = append(f.Fixes[id], oldest)
	}
}

// isDistribution reports whether s offers the base system, or has the publisher of a source that does.
func (f *Found) isDistribution(s *Source) bool {
	return s.Base || slices.ContainsFunc(f.Sources, func(other *Source) bool {
		return other.Base && other.Origin != "" && other.Origin == s.Origin
	})
}
