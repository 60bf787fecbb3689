package patchscan

import (
	"cmp"
	"slices"

	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// values returns the values that a baseline filter with the given key is matched against.
func (f *Found) values(p *patchspec.Package, u *Update, x *Fix, key string) []string {
	if x != nil && x.properties != nil {
		return x.properties[key]
	}

	switch key {
	case "PRODUCT":
		return []string{f.Product}
	case "CLASSIFICATION":
		return []string{x.Classification}
	case "SEVERITY":
		if SeverityRank(x.Severity) == SeverityRank("Moderate") {
			return []string{"Moderate", "Medium"}
		}
		return []string{cmp.Or(x.Severity, "None")}
	case "PRIORITY":
		return []string{p.Priority}
	case "SECTION":
		return []string{p.Section}
	case "NAME":
		return []string{p.Name, u.Name}
	case "ARCH":
		return []string{p.Arch}
	case "VERSION":
		return []string{u.Version}
	case "REPOSITORY":
		var names []string
		for _, s := range u.Sources {
			names = append(names, s.Names...)
		}
		return names
	case "ADVISORY_ID", "CVE_ID":
		return x.IDs
	}
	return nil
}

// matches reports whether an update and its fix pass all of the filters.
func (f *Found) matches(filters []definition.Filter, p *patchspec.Package, u *Update, x *Fix) bool {
	for _, filter := range filters {
		values := f.values(p, u, x, filter.Key)
		if !slices.ContainsFunc(filter.Values, func(pattern string) bool { return definition.Fits(pattern, values) }) {
			return false
		}
	}
	return true
}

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
	for _, o := range f.standalone {
		if patchspec.MatchesList(list, o.Target, o.sum.IDs) {
			return true
		}
	}

	for _, p := range f.Packages {
		if patchspec.MatchesList(list, p.Target, nil) {
			return true
		}
		if slices.ContainsFunc(f.Updates[p.ID()], func(u Update) bool { return patchspec.MatchesList(list, u.Target, nil) }) {
			return true
		}
		if slices.ContainsFunc(f.Fixes[p.ID()], func(x Fix) bool { return definition.Fits(pattern, x.IDs) }) {
			return true
		}
	}
	return false
}
