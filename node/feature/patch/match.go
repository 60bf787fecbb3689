package patch

import (
	"cmp"
	"slices"
	"strings"

	"fleet/node/spec/definition"
)

// values returns the values that a baseline filter with the given key is matched against.
func (f *found) values(p *pkg, u *update, x *fix, key string) []string {
	if x != nil && x.properties != nil {
		return x.properties[key]
	}

	switch key {
	case "PRODUCT":
		return []string{f.product}
	case "CLASSIFICATION":
		return []string{x.classification}
	case "SEVERITY":
		if severityRank(x.severity) == severityRank("Moderate") {
			return []string{"Moderate", "Medium"}
		}
		return []string{cmp.Or(x.severity, "None")}
	case "PRIORITY":
		return []string{p.priority}
	case "SECTION":
		return []string{p.section}
	case "NAME":
		return []string{p.name, u.name}
	case "ARCH":
		return []string{p.arch}
	case "VERSION":
		return []string{u.version}
	case "REPOSITORY":
		var names []string
		for _, s := range u.sources {
			names = append(names, s.names...)
		}
		return names
	case "ADVISORY_ID", "CVE_ID":
		return x.ids
	}
	return nil
}

// named reports whether a baseline's list matches a package version, either by name in one of
// SSM's formats, or by advisory or CVE.
func named(list []string, p target, ids []string) bool {
	if len(list) == 0 {
		return false
	}

	version := p.version
	epoch, plain, ok := strings.Cut(version, ":")
	if !ok {
		epoch, plain = "0", version
	}
	upstream, _, _ := strings.Cut(plain, "-")

	forms := []string{
		p.name,
		p.id(),
		p.name + "-" + upstream,
		p.name + "-" + plain,
		p.name + "-" + plain + "." + p.arch,
		p.name + "-" + epoch + ":" + plain,
		p.name + "-" + epoch + ":" + plain + "." + p.arch,
		epoch + ":" + p.name + "-" + plain + "." + p.arch,
		p.name + "=" + version,
		p.name + "=" + plain,
		p.name + ":" + p.arch,
		p.id() + ":" + version,
	}
	forms = append(forms, ids...)
	return slices.ContainsFunc(list, func(pattern string) bool { return definition.Fits(pattern, forms) })
}

// matches reports whether an update and its fix pass all of the filters.
func (f *found) matches(filters []definition.Filter, p *pkg, u *update, x *fix) bool {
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

// unmatched returns the patterns that match no installed package, update or advisory.
// Installed packages match, so that repeating a command is not an error.
func (f *found) unmatched(patterns []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), f.hasMatch)
}

func (f *found) hasMatch(pattern string) bool {
	list := []string{pattern}
	for _, o := range f.standalone {
		if named(list, o.target, o.sum.ids) {
			return true
		}
	}

	for _, p := range f.packages {
		if named(list, p.target, nil) {
			return true
		}
		if slices.ContainsFunc(f.updates[p.id()], func(u update) bool { return named(list, u.target, nil) }) {
			return true
		}
		if slices.ContainsFunc(f.fixes[p.id()], func(x fix) bool { return definition.Fits(pattern, x.ids) }) {
			return true
		}
	}
	return false
}
