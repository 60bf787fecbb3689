package patchscan

// This file matches updates against the filters of a patch baseline, and against patterns that a user
// lists. A filter has a key and patterns, such as SEVERITY with Critical and Important. The key selects
// a property of the host, the installed package, its update, or the fix that the update contains.

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// filterValues returns the values that a baseline filter with the given key is matched against.
func (f *Found) filterValues(pkg *patchspec.Package, update *Update, fix *Fix, key string) []string {
	// A Windows update belongs to no package, and has its own values for the keys.
	if fix != nil && fix.properties != nil {
		return fix.properties[key]
	}

	switch key {
	case "PRODUCT":
		return []string{f.Product}
	case "CLASSIFICATION":
		return []string{fix.Classification}
	case "SEVERITY":
		if SeverityRank(fix.Severity) == SeverityRank("Moderate") {
			return []string{"Moderate", "Medium"} // two names for the same severity
		}
		return []string{cmp.Or(fix.Severity, "None")}
	case "PRIORITY":
		return []string{pkg.Priority}
	case "SECTION":
		return []string{pkg.Section}
	case "NAME":
		return []string{pkg.Name, update.Name}
	case "ARCH":
		return []string{pkg.Arch}
	case "VERSION":
		return []string{update.Version}
	case "REPOSITORY":
		var names []string
		for _, s := range update.Sources {
			names = append(names, s.Names...)
		}
		return names
	case "ADVISORY_ID", "CVE_ID":
		return fix.IDs
	}
	return nil
}

// matches reports whether an update and its fix pass all of the filters. Each of pkg, update and fix
// may be nil if no filter reads it; callers ensure that with withKeys.
func (f *Found) matches(filters []definition.Filter, pkg *patchspec.Package, update *Update, fix *Fix) bool {
	for _, filter := range filters {
		if filter.NamesRelease() && slices.ContainsFunc(update.Sources, isRelease) {
			continue
		}
		values := f.filterValues(pkg, update, fix, filter.Key)
		if !slices.ContainsFunc(filter.Values, func(pattern string) bool { return definition.Fits(pattern, values) }) {
			return false
		}
	}
	return true
}

// ReleaseSuite returns the value of patchspec.Report.ReleaseSuite.
func (f *Found) ReleaseSuite() string {
	i := slices.IndexFunc(f.Sources, isRelease)
	if i < 0 {
		return "none"
	}
	suite, _, _ := strings.Cut(f.Sources[i].Names[0], "/") // as in bookworm/main
	return suite
}

func isRelease(s *Source) bool { return s.Release }

// withKeys returns the filters that have one of the given keys.
func withKeys(filters []definition.Filter, keys ...string) []definition.Filter {
	return slices.DeleteFunc(slices.Clone(filters), func(f definition.Filter) bool { return !slices.Contains(keys, f.Key) })
}

// Unmatched returns the patterns that match no installed package, update or advisory.
// Installed packages match, so that repeating a command is not an error.
func (f *Found) Unmatched(patterns []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), f.hasMatch)
}

func (f *Found) hasMatch(pattern string) bool {
	list := []string{pattern}
	for _, windowsUpdate := range f.standalone {
		if patchspec.MatchesList(list, windowsUpdate.Target, windowsUpdate.sum.IDs) {
			return true
		}
	}

	for _, p := range f.Packages {
		if patchspec.MatchesList(list, p.Target, nil) {
			return true
		}
		for _, update := range f.Updates[p.ID()] {
			if patchspec.MatchesList(list, update.Target, nil) {
				return true
			}
		}
		for _, fix := range f.Fixes[p.ID()] {
			if definition.Fits(pattern, fix.IDs) {
				return true
			}
		}
	}
	return false
}
