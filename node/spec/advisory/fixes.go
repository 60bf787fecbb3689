package advisory

// This file looks up the package versions that fix a CVE or an advisory, regardless of what any host
// has installed.

import (
	"maps"
	"slices"
)

// Fix is the version of a source package that fixes a CVE. Fixed is empty if there is none yet.
type Fix struct{ ID, Source, Fixed string }

// Fixes returns the fixes for the CVEs and advisories that wanted accepts, including those that
// need a subscription. It stops once it has limit fixes.
func (d *Data) Fixes(wanted func(id string) bool, limit int) (all []Fix) {
	anyVersion := matcher{release: d.Release}
	for _, name := range slices.Sorted(maps.Keys(d.byName)) {
		entries := groupByID(d.byName[name], wanted)
		for _, id := range slices.Sorted(maps.Keys(entries)) {
			if a, _ := anyVersion.findAffectingEntry(entries[id]); a != nil {
				all = append(all, Fix{ID: id, Source: name, Fixed: a.Fixed})
			}
			if len(all) == limit {
				return all
			}
		}
	}
	return all
}

// groupByID lists each entry under the wanted IDs by which a user can ask for it: its CVEs and, for a
// notice, the notice's own ID, such as DSA-5724-1.
func groupByID(entries []*Affected, wanted func(id string) bool) map[string][]*Affected {
	byID := map[string][]*Affected{}
	for _, a := range entries {
		for _, id := range a.CVEs {
			if wanted(id) {
				byID[id] = append(byID[id], a)
			}
		}
		if !a.tracker && wanted(a.record.ID) {
			byID[a.record.ID] = append(byID[a.record.ID], a)
		}
	}
	return byID
}
