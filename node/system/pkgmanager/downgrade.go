package pkgmanager

import (
	"context"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// CachedFile returns the file of a version in the cache of apt or dnf, or "".
func CachedFile(t *pkgtool.Tools, v patchspec.Target) string {
	if v.Arch == "" {
		return ""
	}

	rpm := "/*/packages/" + RPMLabel(v) + ".rpm"
	patterns := []string{
		"/var/cache/apt/archives/" + debFile(v),
		"/var/cache/apt/archives/" + strings.TrimSuffix(debFile(v), ".deb") + "v[0-9]*.deb", // see debFileOf
		dnfCache + rpm,
		"/var/cache/dnf" + rpm,
		"/var/cache/libdnf5" + rpm,
	}
	for _, pattern := range patterns {
		if paths := pkgtool.MatchingFiles(t.Path(pattern)); len(paths) > 0 {
			return paths[0]
		}
	}
	return ""
}

// listedVersions returns the installed versions that a repository still has.
func (c *catalog) listedVersions(installed []patchspec.Package) (listed []patchspec.Target) {
	for _, p := range installed {
		if slices.ContainsFunc(c.byName[p.Name], func(b *build) bool { return b.Target == p.Target }) {
			listed = append(listed, p.Target)
		}
	}
	return listed
}

// debFile is apt's name for a downloaded package.
func debFile(t patchspec.Target) string {
	quote := strings.NewReplacer("_", "%5f", ":", "%3a").Replace
	return quote(t.Name) + "_" + quote(t.Version) + "_" + quote(t.Arch) + ".deb"
}

// debFileOf is debFile for a stanza of a package list. If the package is built for a variant of its
// architecture, such as amd64v3, apt names the file after that.
func debFileOf(fields map[string]string) string {
	arch := fields["Architecture"]
	if variant := fields["Architecture-Variant"]; debVariant.MatchString(variant) {
		arch = variant
	}
	return debFile(patchspec.Target{Name: fields["Package"], Arch: arch, Version: fields["Version"]})
}

// debVariant matches the variants that are safe in a file name.
var debVariant = lazyregexp.New(`^[a-z0-9][a-z0-9.-]*$`)

// DebReplaces returns the Replaces field of an installed deb.
func DebReplaces(ctx context.Context, t *pkgtool.Tools, deb patchspec.Target) (string, error) {
	return t.Read(ctx, "dpkg-query", "-Wf", "${Replaces}", aptName(deb))
}

// debRelation matches the name, operator and version of a relation such as "libc6:any (<< 2.36)".
var debRelation = lazyregexp.New(`([a-z0-9.+-]+)(?::\S+)?(?: \(([<=>]+) ([^)]+)\))?`)

// InDebRelations reports whether t satisfies one of the relations in a deb's control field.
func InDebRelations(field string, t patchspec.Target) bool {
	for _, m := range debRelation.FindAllStringSubmatch(field, -1) {
		name, operator, version := m[1], m[2], m[3]
		if name != t.Name {
			continue
		}
		if operator == "" || operatorAccepts(operator, pkgversion.Deb(t.Version, version)) {
			return true
		}
	}
	return false
}
